//! Lets the bodies inside a future finish when that future is dropped.
//!
//! A body that borrows cannot move to a task, but the request that owns its arguments can.

use std::{
    fmt,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use tokio::runtime::Handle;

use super::CallContext;
use crate::{
    driver::race,
    engine::{
        protection::{Body, Request},
        reentry::Reentry,
        scope,
    },
    store::BoxFuture,
    util::{log, throttle::Kind, warning},
};

/// Runs a future, and lets the locked bodies inside it finish if it is dropped.
///
/// A web server drops a request when its client disconnects, which can stop a body between two
/// writes. With this wrapper, a future that is dropped while a body runs moves to a tokio task. Once
/// no body runs, it is dropped at its next `await`, so a handler should log an error before it returns
/// it. A future that only waits for a lock is dropped at once. With the feature `tower`,
/// `FinishBodiesLayer` wraps each request of axum or tonic.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
/// use std::time::Duration;
/// use cache_lock::{LockManager, LockOptions, finish_bodies};
/// use tokio::time::{sleep, timeout};
///
/// let locks = LockManager::in_memory();
/// let (done, when_done) = tokio::sync::oneshot::channel();
/// let request = finish_bodies(async move {
///     let body = async move |_: &_| {
///         sleep(Duration::from_millis(100)).await;
///         done.send("both writes")
///     };
///     locks.run("stock:7", &LockOptions::new(), body).await
/// });
///
/// let _ = timeout(Duration::from_millis(10), request).await;
/// assert_eq!(when_done.await, Ok("both writes"));
/// # });
/// ```
///
/// It covers the attribute, [`run`](crate::LockManager::run), groups of `combine` and the computation of
/// a single flight. Readers, leaders, plain guards and calls with `on_drop = "cancel"` behave as without
/// it. So do the tasks that the future spawns.
///
/// A body may continue until its `max_hold`, or without one, for ten times `expire` from the drop. It is
/// then cut off with a warning, whatever its `on_lost`. With `max_hold = Duration::MAX`, it has no bound.
/// Outside the running bodies, a new call starts only if one of them still runs a tenth of `expire` after
/// the drop, and within the first half of its time, since that body may depend on the call.
/// [`drain`](crate::LockManager::drain) waits for it like for any other body.
///
/// Put a timeout outside the wrapper, since one inside it still drops the body. Put concurrency limits
/// and task-locals inside, so that they move to the task too.
pub fn finish_bodies<F: Future + Send + 'static>(future: F) -> FinishBodies<F> {
    FinishBodies::new(future, Request::default())
}

/// The future of [`finish_bodies`].
#[must_use = "futures do nothing unless they are polled"]
pub struct FinishBodies<F: Future + Send + 'static> {
    /// `None` once it has completed or panicked.
    future: Option<Pin<Box<F>>>,
    request: Arc<Request>,
    /// Taken during a poll, since the drop may happen anywhere.
    caller: Option<(Handle, CallContext)>,
}

impl<F: Future + Send + 'static> FinishBodies<F> {
    pub(crate) fn new(future: F, request: Request) -> Self {
        Self { future: Some(Box::pin(future)), request: Arc::new(request), caller: None }
    }
}

impl<F: Future + Send + 'static> Future for FinishBodies<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut future = self.future.take().expect("the future has already completed");
        let _entered = self.request.enter();
        let polled = future.as_mut().poll(context);

        if polled.is_pending() {
            self.future = Some(future);

            if self.caller.is_none() && self.request.has_bodies() {
                let caller = CallContext { bodies: scope::enclosing(), ..CallContext::current() };
                self.caller = Handle::try_current().ok().map(|runtime| (runtime, caller));
            }
        }
        polled
    }
}

impl<F: Future + Send + 'static> Drop for FinishBodies<F> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take()
            && self.request.mark_dropped()
            && let Some((runtime, caller)) = self.caller.take()
        {
            let rest = Box::pin(async move { drop(future.await) });
            spawn(&runtime, Arc::clone(&self.request), caller, rest);
        }
    }
}

impl<F: Future + Send + 'static> fmt::Debug for FinishBodies<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FinishBodies").finish_non_exhaustive()
    }
}

/// Continues a dropped request. Like a body with `on_drop = "finish"`, it keeps the locks that
/// enclose it.
fn spawn(
    runtime: &Handle,
    request: Arc<Request>,
    caller: CallContext,
    mut rest: BoxFuture<'static, ()>,
) {
    let CallContext { scope, span, bodies } = caller;
    let enclosing = Vec::from_iter(bodies.iter().filter_map(Reentry::for_task));

    runtime.spawn(scope::with_core(scope, async move {
        let running = pin!(poll_fn(|context| {
            let _entered = request.enter();
            scope::poll_in(
                enclosing.iter().map(Reentry::body).cloned(),
                Pin::new(&mut rest),
                context,
            )
        }));
        let waiting = async {
            if let Some(late) = request.wait_for_bodies().await {
                warn_of_cut_off(late);
            }
        };
        span.around(pin!(race(running, waiting))).await;

        // The bodies then know that their drop has been reported.
        let _entered = request.enter();
        drop(rest);
    }));
}

fn warn_of_cut_off(Body { driver, key, .. }: Body) {
    let kind = Kind::named(warning::BODY_DROPPED, "bodies that were cut off after their request");

    // The lock is still held, so a slow log must not delay this thread.
    if driver.warnings().admit(kind, &key) {
        driver.spawn(async move {
            log::warn!(
                warning = warning::BODY_DROPPED, %key,
                "a body has outlasted its dropped request for too long, and is cut off, perhaps between \
                 two writes; set or raise `max_hold` to give it more time"
            );
        });
    }
}
