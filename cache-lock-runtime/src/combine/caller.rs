//! What a waiting call shares with the group that takes it.

use std::{future::poll_fn, mem, pin::pin, sync::Arc, task::Poll};

use crate::{
    api::guard::UnfencedGuard,
    store::BoxFuture,
    task::{cancel::CancelOnDrop, outcome::Delivery},
    types::error::LockError,
    util::{mutex::Mutex, slot::Slot},
};

type LockWait = BoxFuture<'static, Result<UnfencedGuard, LockError>>;

/// Keeps a group's body running. The body is cancelled when the last clone is dropped. `None` with
/// `on_drop = "finish"`.
pub(super) type Interest = Option<Arc<CancelOnDrop>>;

/// Only the call's future owns it, so it is gone once that future is dropped.
pub(super) struct Caller<R> {
    state: Mutex<State>,
    outcome: Slot<Delivery<R>>,
}

enum State {
    /// The wait for the lock is here, and not in the call's future, so that a group can end it.
    /// Otherwise each caller that is not polled would still get a turn at the lock.
    Waiting(Option<LockWait>),
    InGroup {
        _interest: Interest,
    },
}

pub(super) enum Next<R> {
    Lock(Result<UnfencedGuard, LockError>),
    Outcome(Delivery<R>),
}

impl<R> Default for Caller<R> {
    fn default() -> Self {
        Self { state: Mutex::new(State::Waiting(None)), outcome: Slot::default() }
    }
}

impl<R> Caller<R> {
    /// Waits for the lock. Once a group has taken the call, it waits for that group's outcome
    /// instead.
    pub(super) async fn wait(&self, acquisition: LockWait) -> Next<R> {
        self.store_wait(acquisition);

        let mut outcome = pin!(self.outcome.take());
        poll_fn(|context| {
            // Polled outside the mutex. A slow log or recorder would otherwise hold up the group
            // that takes this call.
            if let Some(mut acquisition) = self.take_wait() {
                match acquisition.as_mut().poll(context) {
                    Poll::Ready(acquired) => return Poll::Ready(Next::Lock(acquired)),
                    Poll::Pending => self.store_wait(acquisition),
                }
            }

            outcome.as_mut().poll(context).map(Next::Outcome)
        })
        .await
    }

    fn take_wait(&self) -> Option<LockWait> {
        match &mut *self.state.lock() {
            State::Waiting(waiting) => waiting.take(),
            State::InGroup { .. } => None,
        }
    }

    /// Drops the wait instead if a group has taken the call.
    fn store_wait(&self, acquisition: LockWait) {
        let mut state = self.state.lock();
        if let State::Waiting(waiting) = &mut *state {
            *waiting = Some(acquisition);
        }
    }

    pub(super) async fn outcome(&self) -> Delivery<R> {
        self.outcome.take().await
    }

    /// Ends the wait for the lock.
    pub(super) fn join_group(&self, interest: Interest) {
        let waiting = mem::replace(&mut *self.state.lock(), State::InGroup { _interest: interest });
        drop(waiting);
    }

    pub(super) fn deliver(&self, outcome: Delivery<R>) {
        self.outcome.put(outcome);
    }
}
