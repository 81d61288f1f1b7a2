//! Work that one task repeats on demand. All requests that arrive before a run begins share that
//! run.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::Notify;

#[derive(Default)]
pub(super) struct Job {
    requested: AtomicU64,
    served: AtomicU64,
    wake: Notify,
}

/// Stands for all requests up to some moment.
#[derive(Clone, Copy)]
pub(super) struct Requests(u64);

impl Job {
    pub(super) fn request(&self) {
        self.requested.fetch_add(1, SeqCst);
        self.wake.notify_one();
    }

    /// The requests so far.
    pub(super) fn requests(&self) -> Requests {
        Requests(self.requested.load(SeqCst))
    }

    pub(super) fn has_served(&self, requests: Requests) -> bool {
        self.served.load(SeqCst) >= requests.0
    }

    /// Waits until a run is due. Only the job's task calls it.
    pub(super) async fn wanted(&self) {
        while self.has_served(self.requests()) {
            self.wake.notified().await;
        }
    }

    /// Records the end of a run that began after these requests.
    pub(super) fn served(&self, requests: Requests) {
        self.served.store(requests.0, SeqCst);
    }
}
