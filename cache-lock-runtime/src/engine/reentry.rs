//! A reentrant body, which runs under the lease of an enclosing one. The server knows nothing of
//! it.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use super::scope::{self, Body};
use crate::{
    types::{
        error::{LockError, LostReason},
        inner_calls::{Entered, InnerCalls},
        options::Settings,
        turns::Turn,
    },
    util::{clock::Instant, signal::Notification},
};

pub(crate) struct Reentry {
    /// The inner body, as its own calls see it.
    body: Body,
    /// The calls of the enclosing body, of which this is one.
    of_caller: Arc<InnerCalls>,
    /// The inner call's own settings. Those in the lease belong to the outermost call.
    pub(crate) settings: Settings,
    /// Present if the body goes on after its caller has ended.
    entered: Option<Entered>,
    turn: Option<Turn>,
}

impl Reentry {
    /// Fails if the caller has ended or has lost the lock.
    pub(crate) fn begin(
        caller: &Body,
        settings: &Settings,
        turn: Option<Turn>,
    ) -> Result<Self, LockError> {
        let of_caller = Arc::clone(caller.inner_calls());
        let entered = enter(&of_caller, caller)?;

        let runs_to_end = settings.runs_to_end();
        let outer = if runs_to_end { None } else { Some(Arc::clone(&of_caller)) };
        let body = Body {
            lease: Arc::clone(&caller.lease),
            reentrant: Some(InnerCalls::new(outer)),
            outlasts_shutdown: runs_to_end || caller.outlasts_shutdown,
        };

        Ok(Self {
            body,
            of_caller,
            settings: *settings,
            entered: runs_to_end.then_some(entered),
            turn,
        })
    }

    /// Keeps a caller's lock for a task that may outlive the caller. Returns `None` if the caller
    /// has ended.
    pub(crate) fn for_task(caller: &Body) -> Option<Self> {
        let entered = caller.inner_calls().enter()?;
        let calls = caller.inner_calls().branch();
        let body = Body { reentrant: Some(Arc::clone(&calls)), ..caller.clone() };

        Some(Self {
            body,
            of_caller: calls,
            settings: caller.lease.settings,
            entered: Some(entered),
            turn: None,
        })
    }

    /// Lets a body that has not started outlive its caller. A lost lease still cancels it.
    pub(crate) fn detach(&mut self) {
        if let Some(entered) = self.of_caller.enter() {
            self.entered = Some(entered);
            self.of_caller = InnerCalls::new(None);
            self.body.reentrant = Some(InnerCalls::new(None));
        }
    }

    pub(crate) fn body(&self) -> &Body {
        &self.body
    }

    /// Polls a body for as long as its caller runs and holds the lock.
    pub(crate) fn poll_unless_lost<'a, F: Future>(
        &'a self,
        body: Pin<&mut F>,
        change: &mut Option<Notification<'a>>,
        context: &mut Context<'_>,
    ) -> Result<Poll<F::Output>, LockError> {
        self.body.lease.wake_at_change(change, context);
        let _entered = enter(&self.of_caller, &self.body)?;
        Ok(self.poll(body, context))
    }

    pub(crate) fn poll<F: Future>(
        &self,
        body: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> Poll<F::Output> {
        scope::poll_in([self.body.clone()], body, context)
    }
}

/// Enters before it checks the lease: either the body sees a shutdown, or the shutdown sees the
/// body.
fn enter(calls: &Arc<InnerCalls>, body: &Body) -> Result<Entered, LockError> {
    let entered = calls.enter();

    let lease = &body.lease;
    let now = Instant::now();
    let ignores_shutdown = body.outlasts_shutdown && lease.is_valid(now);
    if !ignores_shutdown {
        lease.check(now)?;
    }

    entered.ok_or_else(|| lease.lost_error(LostReason::Released))
}

impl Drop for Reentry {
    fn drop(&mut self) {
        let held = (self.turn.take(), self.entered.take());
        self.body.inner_calls().end(|| Box::new(held));

        // Wakes any remaining inner calls of this body, so that they are cancelled.
        if Arc::strong_count(self.body.inner_calls()) > 1 {
            self.body.lease.wake_bodies();
        }
    }
}
