//! Calls of the user's code, which may panic.

use std::{
    mem,
    panic::{self, AssertUnwindSafe},
};
#[cfg(feature = "redis")]
use std::{pin::pin, task::Poll};

/// Runs code that may panic, and goes on all the same.
pub(crate) fn unharmed(event: impl FnOnce()) {
    if let Err(panicked) = panic::catch_unwind(AssertUnwindSafe(event)) {
        // What it panicked with may panic once more when it is dropped.
        let _ = panic::catch_unwind(AssertUnwindSafe(|| drop(panicked))).map_err(mem::forget);
    }
}

/// The output of `future`, or `None` if it panics.
#[cfg(feature = "redis")]
pub(crate) async fn unless_it_panics<F: Future>(future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    std::future::poll_fn(|context| {
        let polled = panic::catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context)));
        polled.map_or(Poll::Ready(None), |polled| polled.map(Some))
    })
    .await
}
