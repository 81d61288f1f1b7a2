//! The reentrant calls and the tasks of one body, which may outlive that body.
//!
//! An inner body [enters](InnerCalls::enter) before it runs: for one poll if it can be cancelled,
//! and otherwise until it ends. Once the outer body has [ended](InnerCalls::end), no inner body can
//! enter. What the outer body holds, be it the lock or its own turn, is dropped when the last inner
//! body has left.

use std::{fmt, mem, sync::Arc};

use super::{body_id::BodyId, turns::Turns};
use crate::util::mutex::Mutex;

pub(crate) struct InnerCalls {
    /// Identifies the body, if it is reentrant.
    pub(crate) body: BodyId,
    /// The inner calls of this body's caller, if this body is itself reentrant and cancellable.
    /// When that caller ends, this body and its inner bodies are cancelled.
    outer: Option<Arc<InnerCalls>>,
    pub(crate) turns: Arc<Turns>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    has_ended: bool,
    running: usize,
    deferred: Option<Box<dyn Send>>,
}

/// Keeps the lock held for an inner body.
pub(crate) struct Entered {
    calls: Arc<InnerCalls>,
    _outer: Option<Box<Entered>>,
}

impl InnerCalls {
    pub(crate) fn new(outer: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self {
            body: BodyId::next(),
            outer,
            turns: Arc::default(),
            state: Mutex::default(),
        })
    }

    /// The calls of a task that may outlive this body. They take turns with this body's calls.
    pub(crate) fn branch(&self) -> Arc<Self> {
        let turns = Arc::clone(&self.turns);
        Arc::new(Self { body: BodyId::next(), outer: None, turns, state: Mutex::default() })
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Returns `None` if the body, or one that it depends on, has ended.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<Entered> {
        let _outer = match &self.outer {
            Some(outer) => Some(Box::new(outer.enter()?)),
            None => None,
        };

        let mut state = self.state.lock();
        if state.has_ended {
            return None;
        }

        state.running += 1;
        Some(Entered { calls: Arc::clone(self), _outer })
    }

    /// Records the end of the body. If an inner body is running, stores `held()` until the last one
    /// has left, and returns true. A repeated call stores nothing.
    pub(crate) fn end(&self, held: impl FnOnce() -> Box<dyn Send>) -> bool {
        let mut state = self.state.lock();
        let had_ended = mem::replace(&mut state.has_ended, true);
        let is_deferred = state.running > 0;
        if is_deferred && !had_ended {
            state.deferred = Some(held());
        }
        drop(state);

        self.turns.wake_all();
        is_deferred
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state.lock().running > 0
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        let mut state = self.calls.state.lock();
        state.running -= 1;
        let is_last = state.running == 0;
        let deferred = if is_last { state.deferred.take() } else { None };

        // Releasing a lock calls `end` again.
        drop(state);
        drop(deferred);
    }
}

impl fmt::Debug for InnerCalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InnerCalls").finish_non_exhaustive()
    }
}
