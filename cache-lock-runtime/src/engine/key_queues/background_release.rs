//! Sends the releases that no caller waits for, from the driver or from the caller's runtime.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::runtime::Handle;

use super::{KeyEntry, KeyQueues, Timer};
use crate::{
    driver::{Running, race},
    protocol::messages::{ReleaseOutcome, ReleaseRequest},
    types::error::BackendError,
    util::{
        clock::Instant, log, mutex::Mutex, signal::wake_all, timer_queue::TimerId,
        unharmed::unharmed,
    },
};

/// The driver takes over a release that the caller's runtime has not finished within this time.
const TAKE_OVER_AFTER: Duration = Duration::from_millis(50);
/// After a take-over, the driver sends the release again if its connection stalls for this long.
const LONGEST_STALL: Duration = Duration::from_millis(50);

/// A release on the caller's runtime, until it is answered or the driver takes it over.
pub(super) struct SharedRelease(Mutex<Option<NearbyRelease>>);

struct NearbyRelease {
    entry: Arc<KeyEntry>,
    request: ReleaseRequest,
    runtime: Handle,
    /// `None` before the runtime's task has begun the request, and after a failure.
    response: Option<Pin<Box<dyn Future<Output = ReleaseResult> + Send>>>,
    task: Option<Waker>,
    /// A shutdown waits for it.
    _running: Running,
}

type ReleaseResult = Result<ReleaseOutcome, BackendError>;

impl KeyQueues {
    /// Releases from the driver, and tries again until the lease has run out.
    pub(crate) fn release_detached(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        request: ReleaseRequest,
    ) {
        self.at(entry, |machine| machine.driver_releases(&request.token));
        let (queues, entry) = (Arc::clone(self), Arc::clone(entry));
        self.driver.spawn(async move {
            queues.store.release_at_last(&entry.key, &request).await;
            queues.at(&entry, |machine| machine.released(&request.token));
        });
    }

    /// Releases from the caller's runtime, which saves the hop to another thread. If that runtime
    /// ends or is blocked, the driver releases after all.
    pub(crate) fn release_nearby(self: &Arc<Self>, entry: &Arc<KeyEntry>, request: ReleaseRequest) {
        if self.driver.check_process().is_err() {
            return; // The lease is the parent's.
        }
        let Ok(runtime) = Handle::try_current() else {
            return self.release_detached(entry, request);
        };
        let shared = Arc::new(SharedRelease(Mutex::new(Some(NearbyRelease {
            entry: Arc::clone(entry),
            request,
            runtime: runtime.clone(),
            response: None,
            task: None,
            _running: self.driver.running(),
        }))));
        let timer = self
            .timers
            .insert(Instant::now() + TAKE_OVER_AFTER, Timer::Release(Arc::clone(&shared)));
        let queues = Arc::clone(self);
        let task = poll_fn(move |context| queues.poll_release(&shared, timer, context));
        // Hooks of the caller's runtime run in here.
        unharmed(|| drop(runtime.spawn(task)));
    }

    fn poll_release(
        self: &Arc<Self>,
        shared: &SharedRelease,
        timer: TimerId,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let mut shared = shared.0.lock();
        let Some(nearby) = &mut *shared else { return Poll::Ready(()) };
        nearby.task.get_or_insert_with(|| context.waker().clone());
        // Taken out, so that the driver begins anew after a panic.
        let mut response = nearby.response.take().unwrap_or_else(|| {
            let (store, entry) = (self.store.clone(), Arc::clone(&nearby.entry));
            let (request, give_up) = (nearby.request.clone(), Instant::now() + self.attempt);
            Box::pin(async move { store.release(&entry.key, &request, give_up).await })
        });
        match response.as_mut().poll(context) {
            Poll::Pending => {
                nearby.response = Some(response);
                return Poll::Pending;
            }
            Poll::Ready(Ok(released)) => {
                let nearby = shared.take();
                drop(shared);
                if let Some(nearby) = nearby {
                    self.end_release(&nearby, released);
                }
                drop(self.timers.remove(timer));
            }
            // The timer tries again.
            Poll::Ready(Err(error)) => {
                let key = nearby.entry.key.clone();
                drop(shared);
                log::debug!(%key, %error, "lock not released yet");
            }
        }
        Poll::Ready(())
    }

    /// Moves a release to the driver. A request in a backlog, or to a distant server, is not sent twice.
    pub(super) fn take_over_release(self: &Arc<Self>, shared: &SharedRelease) {
        let Some(mut nearby) = shared.0.lock().take() else { return };
        // The task would otherwise stay on its runtime for ever.
        wake_all(nearby.task.take());
        let Some(mut response) = nearby.response.take() else {
            return self.release_detached(&nearby.entry, nearby.request);
        };
        self.at(&nearby.entry, |machine| machine.driver_releases(&nearby.request.token));
        let queues = Arc::clone(self);
        self.driver.spawn(async move {
            let stalled = queues.store.stalled(&nearby.runtime, LONGEST_STALL, false);
            let result = race(&mut response, Box::pin(stalled)).await;
            drop(response);
            match result {
                Some(Ok(released)) => queues.end_release(&nearby, released),
                Some(Err(_)) | None => queues.release_detached(&nearby.entry, nearby.request),
            }
        });
    }

    fn end_release(self: &Arc<Self>, nearby: &NearbyRelease, released: ReleaseOutcome) {
        log::debug!(key = %nearby.entry.key, ?released, "lock released in the background");
        self.at(&nearby.entry, |machine| machine.released(&nearby.request.token));
    }
}
