//! The acquisitions whose attempt has not started.
//!
//! An attempt has a deadline, and its task shares the driver with renewals. If a burst started all
//! its attempts at once, they would time out in the links' queues and be retried, and that work
//! would starve both the burst and the held leases. So only a limited number of attempts run. The
//! rest wait here, where they have no deadline and can be withdrawn.
//!
//! Polls come last and have a lower limit, so that waiters for many keys leave room for the callers
//! of free ones.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use super::Quorum;
use crate::{protocol::messages::RequestKind, store::Acquisition, telemetry::metrics::Counted};

/// How many attempts may run at once. It is fixed because the driver's CPU is the bottleneck, which
/// a link's adaptive limit does not measure.
const LIMIT: usize = 512;

/// An acquisition, and its share of the gauge of queued requests.
type Queued = (Arc<dyn Acquisition>, Counted);

/// This many polls may always run at once. One more may for each such part of a round trip, up to
/// half of the limit.
const POLLS: (usize, Duration) = (8, Duration::from_micros(250));

#[derive(Default)]
pub(super) struct Backlog {
    /// These go first, since they release a lock for which other callers may wait.
    releasing: VecDeque<Queued>,
    others: VecDeque<Queued>,
    polls: VecDeque<Queued>,
    running: usize,
    running_polls: usize,
}

impl Backlog {
    /// Returns the next acquisition if there is room for it, and counts it as running.
    fn begin_next(&mut self, most_polls: usize) -> Option<Queued> {
        if self.running == LIMIT {
            return None;
        }
        let next = self.releasing.pop_front().or_else(|| self.others.pop_front());
        let next =
            next.or_else(|| (self.running_polls < most_polls).then(|| self.polls.pop_front())?)?;
        self.running += 1;
        self.running_polls += usize::from(is_poll(&*next.0));
        Some(next)
    }

    fn end(&mut self, acquisition: &dyn Acquisition) {
        self.running -= 1;
        self.running_polls -= usize::from(is_poll(acquisition));
        for queue in [&mut self.releasing, &mut self.others, &mut self.polls] {
            // Frees the memory of a burst.
            if queue.is_empty() {
                queue.shrink_to(LIMIT);
            }
        }
    }
}

fn is_releasing(acquisition: &dyn Acquisition) -> bool {
    matches!(acquisition.request().kind, RequestKind::Pass(_) | RequestKind::Again)
}

fn is_poll(acquisition: &dyn Acquisition) -> bool {
    acquisition.request().is_poll && !is_releasing(acquisition)
}

impl Quorum {
    pub(super) fn submit(self: &Arc<Self>, acquisition: Arc<dyn Acquisition>) {
        // A recorder is user code, so it runs outside the mutex.
        let gauge = self.members.links[0].server.metrics.request_in_backlog();
        let mut backlog = self.backlog.lock();
        let queue = if is_releasing(&*acquisition) {
            &mut backlog.releasing
        } else if is_poll(&*acquisition) {
            &mut backlog.polls
        } else {
            &mut backlog.others
        };
        queue.push_back((acquisition, gauge));
        drop(backlog);
        self.start_next();
    }

    fn start_next(self: &Arc<Self>) {
        let in_flight = self.members.round_trip().div_duration_f64(POLLS.1) as usize;
        let most_polls = (POLLS.0 + in_flight).min(LIMIT / 2);
        loop {
            let Some((next, _gauge)) = self.backlog.lock().begin_next(most_polls) else { return };
            if next.progress().is_withdrawn() {
                self.backlog.lock().end(&*next);
                continue;
            }
            let attempt = Attempt(Arc::clone(self), next);
            return self.driver.spawn(async move {
                let attempt = attempt;
                attempt.0.acquire(&*attempt.1).await;
            });
        }
    }
}

/// Starts the next attempt when it is dropped, also after a panic. When the driver ends, all
/// acquisitions have been withdrawn, so it empties the backlog.
struct Attempt(Arc<Quorum>, Arc<dyn Acquisition>);

impl Drop for Attempt {
    fn drop(&mut self) {
        self.0.backlog.lock().end(&*self.1);
        self.0.start_next();
    }
}
