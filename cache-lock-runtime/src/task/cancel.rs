//! A future for a spawned task that another thread can drop at once.
//!
//! Tokio's `abort` leaves the drop to the task's runtime. If that runtime is idle or blocked, a
//! cancelled body would keep its lock, which the manager's own thread keeps renewing.

use std::{
    future::poll_fn,
    mem,
    sync::{Arc, Weak},
    task::{Poll, Waker},
};

use crate::{
    store::BoxFuture,
    util::{mutex::Mutex, signal::wake_all},
};

enum State {
    Pending(BoxFuture<'static, ()>, Option<Waker>),
    /// The task has taken the future out to poll it.
    Polling,
    Cancelled,
}

/// Dropping this handle drops the future: at once, or right after a poll that is in progress.
pub(crate) struct CancelOnDrop(Weak<Mutex<State>>);

/// Returns the task to spawn, which owns `future`, and its handle.
pub(crate) fn cancellable(
    future: BoxFuture<'static, ()>,
) -> (impl Future<Output = ()> + Send, CancelOnDrop) {
    let state = Arc::new(Mutex::new(State::Pending(future, None)));
    let handle = CancelOnDrop(Arc::downgrade(&state));

    let task = poll_fn(move |context| {
        let before = mem::replace(&mut *state.lock(), State::Polling);
        let State::Pending(mut future, _) = before else { return Poll::Ready(()) };
        if future.as_mut().poll(context).is_ready() {
            return Poll::Ready(());
        }

        // Declared before the mutex guard, so that the user's code is dropped outside of the mutex.
        let pending = State::Pending(future, Some(context.waker().clone()));
        let mut state = state.lock();
        if matches!(*state, State::Cancelled) {
            return Poll::Ready(());
        }

        *state = pending;
        Poll::Pending
    });

    (task, handle)
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        let Some(state) = self.0.upgrade() else { return };
        let before = mem::replace(&mut *state.lock(), State::Cancelled);
        if let State::Pending(_future, task) = before {
            wake_all(task);
        }
    }
}
