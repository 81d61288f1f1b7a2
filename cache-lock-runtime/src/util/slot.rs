//! A value that one thread delivers and another awaits.

use std::{
    future::poll_fn,
    mem,
    task::{Poll, Waker},
};

use super::{mutex::Mutex, signal::wake_all};

/// Unlike a channel of tokio, it survives a waker that panics.
#[derive(Debug)]
pub(crate) struct Slot<T>(Mutex<State<T>>);

#[derive(Debug)]
struct State<T> {
    value: Option<T>,
    waker: Option<Waker>,
}

impl<T> Default for Slot<T> {
    fn default() -> Self {
        Self(Mutex::new(State { value: None, waker: None }))
    }
}

impl<T> Slot<T> {
    /// Replaces a value that was not taken yet.
    pub(crate) fn put(&self, value: T) {
        let filled = State { value: Some(value), waker: None };
        let previous = mem::replace(&mut *self.0.lock(), filled);
        wake_all(previous.waker);
    }

    /// Does nothing if a value was not taken yet.
    #[cfg(feature = "redis")]
    pub(crate) fn put_if_empty(&self, value: T) {
        let mut state = self.0.lock();
        if state.value.is_some() {
            return;
        }

        state.value = Some(value);
        let waker = state.waker.take();
        drop(state);

        wake_all(waker);
    }

    /// Takes the waker that a dropped future has left behind.
    #[cfg(feature = "redis")]
    pub(crate) fn take_waker(&self) -> Option<Waker> {
        self.0.lock().waker.take()
    }

    pub(crate) fn try_take(&self) -> Option<T> {
        self.0.lock().value.take()
    }

    /// Yields at least once, so that a loop of requests to a fast server leaves its thread to other
    /// tasks.
    pub(crate) fn take(&self) -> impl Future<Output = T> {
        let mut has_yielded = false;
        poll_fn(move |context| {
            // Cloned and dropped outside of the mutex, since both run the caller's code.
            let mut waker = Some(context.waker().clone());
            let mut state = self.0.lock();
            let value = if has_yielded { state.value.take() } else { None };
            if let Some(value) = value {
                return Poll::Ready(value);
            }

            has_yielded = true;
            if state.value.is_none() {
                mem::swap(&mut state.waker, &mut waker);
            } else {
                drop(state);
                wake_all(waker);
            }
            Poll::Pending
        })
    }
}
