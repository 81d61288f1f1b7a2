//! The acquisitions whose attempt has not started.
//!
//! An attempt has a deadline, and its task shares the driver with renewals. If a burst started all its attempts at once, they would
//! time out in the links' queues and be retried, and that work would starve both the burst and the held leases. So only a limited
//! number of attempts run. The rest wait here, where they have no deadline and can be withdrawn.

use std::{collections::VecDeque, sync::Arc};

use super::Quorum;
use crate::{protocol::messages::RequestKind, store::Acquisition, telemetry::metrics::Counted};

/// How many attempts may run at once. It is fixed because the driver's CPU is the bottleneck, which a link's adaptive limit
/// does not measure.
const LIMIT: usize = 512;

/// An acquisition, and its share of the gauge of queued requests.
type Queued = (Arc<dyn Acquisition>, Counted);

#[derive(Default)]
pub(super) struct Backlog {
    /// These go first, since they release a lock for which other callers may wait.
    releasing: VecDeque<Queued>,
    others: VecDeque<Queued>,
    running: usize,
}

impl Backlog {
    /// Ends an attempt, and returns the acquisition that takes its place.
    fn end_attempt(&mut self) -> Option<Queued> {
        let next = self.releasing.pop_front().or_else(|| self.others.pop_front());
        if next.is_none() {
            // This also frees the memory of a burst.
            *self = Self { running: self.running - 1, ..Self::default() };
        }
        next
    }
}

impl Quorum {
    pub(super) fn submit(self: &Arc<Self>, acquisition: Arc<dyn Acquisition>) {
        // A recorder is user code, so it runs outside the mutex.
        let gauge = self.members.links[0].server.metrics.request_in_backlog();
        let mut backlog = self.backlog.lock();
        if backlog.running < LIMIT {
            backlog.running += 1;
            drop(backlog);
            self.start(acquisition);
        } else if matches!(acquisition.request().kind, RequestKind::Pass(_) | RequestKind::Again) {
            backlog.releasing.push_back((acquisition, gauge));
        } else {
            backlog.others.push_back((acquisition, gauge));
        }
    }

    fn start(self: &Arc<Self>, acquisition: Arc<dyn Acquisition>) {
        let attempt = Attempt(Arc::clone(self));
        self.driver.spawn(async move { attempt.0.acquire(&*acquisition).await });
    }
}

/// Starts the next attempt when it is dropped, also after a panic. When the driver ends, all acquisitions have been withdrawn, so
/// it empties the backlog.
struct Attempt(Arc<Quorum>);

impl Drop for Attempt {
    fn drop(&mut self) {
        loop {
            let Some((next, _gauge)) = self.0.backlog.lock().end_attempt() else { return };
            if !next.progress().is_withdrawn() {
                return self.0.start(next);
            }
        }
    }
}
