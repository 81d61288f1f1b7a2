//! Manual polling of futures.

use std::{
    fmt::Debug,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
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

/// Polls a future once and asserts that it is pending. Its wake-ups are ignored, as in a `select!`
/// whose other branch goes on.
#[track_caller]
pub(crate) fn assert_pending<F: Future<Output: Debug> + Unpin>(future: &mut F) {
    let polled = Pin::new(future).poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending(), "{polled:?}");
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

/// A waker that runs `action` in the thread that wakes it. A test can thus act at a moment at which
/// only another core could.
pub(crate) fn on_wake(action: impl Fn() + Send + Sync + 'static) -> Waker {
    struct OnWake<F>(F);

    impl<F: Fn()> Wake for OnWake<F> {
        fn wake(self: Arc<Self>) {
            (self.0)();
        }
    }

    Waker::from(Arc::new(OnWake(action)))
}
