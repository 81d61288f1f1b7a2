//! Runs a future on the calling thread.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

/// The usual crates use `thread::park` or a thread-local. The first would take an `unpark` that is meant
/// for the caller, and both panic in a thread that is exiting.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    let (parker, unparker) = parking::pair();
    let waker = Waker::from(unparker);
    let mut future = pin!(future);

    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => parker.park(),
        }
    }
}
