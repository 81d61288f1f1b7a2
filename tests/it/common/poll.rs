//! Manual polling of futures.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::Poll,
    time::Duration,
};

/// Polls a future once, with the waker of the test.
pub(crate) async fn poll_once<F: Future + ?Sized>(mut future: Pin<&mut F>) -> Option<F::Output> {
    poll_fn(|context| {
        Poll::Ready(match future.as_mut().poll(context) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => None,
        })
    })
    .await
}

/// Polls `future` only `delay` after each wake-up.
pub(crate) async fn slowly<F: Future>(delay: Duration, future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        let mut was_polled = false;
        let step = poll_fn(|context| match std::mem::replace(&mut was_polled, true) {
            true => Poll::Ready(Poll::Pending),
            false => future.as_mut().poll(context).map(Poll::Ready),
        });
        match step.await {
            Poll::Ready(output) => return output,
            Poll::Pending => tokio::time::sleep(delay).await,
        }
    }
}
