//! The acquisitions whose attempt has not started.
//!
//! An attempt has a deadline, and its task shares the driver with renewals. If a burst started all
//! its attempts at once, they would time out in the links' queues and be retried, and that work
//! would starve both the burst and the held leases. So only a limited number of attempts run. The
//! rest wait here, where they can be withdrawn.
//!
//! They are served in order. But under lasting overload, the oldest caller is always about to time
//! out, and each attempt would be wasted. So callers that have too little time left give way.
//!
//! Polls come last and have a lower limit, so that waiters for many keys leave room for the callers
//! of free ones.

use std::{collections::VecDeque, mem, sync::Arc, time::Duration};

use super::Quorum;
use crate::{
    protocol::messages::RequestKind, store::Acquisition, telemetry::metrics::Counted,
    util::clock::Instant,
};

/// How many attempts may run at once. With many more, a burst starves the renewals and cannot be
/// withdrawn, and the test `shutdown_withdraws_the_backlog_of_parked_callers` fails. With fewer, a
/// distant quorum grants fewer locks a second.
const LIMIT: usize = 512;

/// How many attempts may be waiting for their first poll. With more, a driver that is short of CPU
/// has a longer queue of tasks, which delays each renewal and reply. With fewer, a burst starts
/// more slowly.
const STARTING: usize = 16;

/// An acquisition, and its share of the gauge of queued requests.
type Queued = (Arc<dyn Acquisition>, Counted);

/// This many polls may always run at once. With more, waiters take capacity from the callers of
/// free keys. With fewer, a manager that waits for many keys notices a release later.
const MIN_POLLS: usize = 8;

/// One more poll may run for each such interval in a round trip, up to half of `LIMIT`. That adds
/// about 4,000 polls a second, up to a round trip of about 60 ms. The trade-off is the same as for
/// `MIN_POLLS`.
const POLL_SPACING: Duration = Duration::from_micros(250);

#[derive(Default)]
pub(super) struct Backlog {
    queues: Queues,
    starting: usize,
    running: usize,
    running_polls: usize,
    /// How long an attempt takes, as a moving average.
    attempt_takes: Duration,
}

#[derive(Default)]
struct Queues {
    /// These go first, since they release a lock for which other callers may wait.
    releasing: VecDeque<Queued>,
    timely: VecDeque<Queued>,
    /// Their callers would probably time out during the attempt.
    late: VecDeque<Queued>,
    polls: VecDeque<Queued>,
}

impl Backlog {
    /// Returns the next acquisition if there is room for it, and counts it as running.
    fn begin_next(&mut self, most_polls: usize, now: Instant) -> Option<Queued> {
        if self.running >= LIMIT || self.starting >= STARTING {
            return None;
        }

        let next = if let Some(releasing) = self.queues.releasing.pop_front() {
            releasing
        } else if let Some(caller) = self.next_caller(now) {
            caller
        } else if self.running_polls < most_polls {
            self.queues.polls.pop_front()?
        } else {
            return None;
        };

        self.starting += 1;
        self.running += 1;
        self.running_polls += usize::from(is_poll(&*next.0));
        Some(next)
    }

    fn next_caller(&mut self, now: Instant) -> Option<Queued> {
        let Queues { timely, late, .. } = &mut self.queues;
        // A larger margin puts back callers that would have succeeded, and a smaller one wastes
        // attempts on callers that time out.
        let margin = self.attempt_takes * 2;

        // By now it has been withdrawn, or a later caller of its key has inherited it.
        if late.front().is_some_and(|(oldest, _)| oldest.request().deadline + margin < now) {
            return late.pop_front();
        }

        while let Some(next) = timely.pop_front() {
            if now + margin < next.0.request().deadline {
                return Some(next);
            }
            late.push_back(next);
        }
        late.pop_back()
    }

    fn end(&mut self, acquisition: &dyn Acquisition) {
        self.running -= 1;
        self.running_polls -= usize::from(is_poll(acquisition));

        let Queues { releasing, timely, late, polls } = &mut self.queues;
        for queue in [releasing, timely, late, polls] {
            // Frees the memory of a burst.
            if queue.is_empty() {
                queue.shrink_to(LIMIT);
            }
        }
    }

    fn note_attempt(&mut self, took: Duration) {
        // A slower average follows an overload late, and a faster one follows each outlier.
        self.attempt_takes = (self.attempt_takes * 15 + took) / 16;
    }
}

fn is_releasing(acquisition: &dyn Acquisition) -> bool {
    matches!(acquisition.request().kind, RequestKind::Pass(_) | RequestKind::Again)
}

fn is_poll(acquisition: &dyn Acquisition) -> bool {
    acquisition.request().last_seen.is_some() && !is_releasing(acquisition)
}

impl Quorum {
    pub(super) fn submit(self: &Arc<Self>, acquisition: Arc<dyn Acquisition>) {
        // A recorder is user code, so it runs outside the mutex.
        let gauge = self.members.links[0].server.metrics.request_in_backlog();

        let mut backlog = self.backlog.lock();
        let queue = if is_releasing(&*acquisition) {
            &mut backlog.queues.releasing
        } else if is_poll(&*acquisition) {
            &mut backlog.queues.polls
        } else {
            &mut backlog.queues.timely
        };
        queue.push_back((acquisition, gauge));
        drop(backlog);

        self.start_next();
    }

    fn start_next(self: &Arc<Self>) {
        let in_flight = self.members.round_trip().div_duration_f64(POLL_SPACING) as usize;
        let most_polls = (MIN_POLLS + in_flight).min(LIMIT / 2);
        let now = Instant::now();

        loop {
            let next = self.backlog.lock().begin_next(most_polls, now);
            let Some((acquisition, _gauge)) = next else { return };
            if acquisition.progress().is_withdrawn() {
                let mut backlog = self.backlog.lock();
                backlog.starting -= 1;
                backlog.end(&*acquisition);
                continue;
            }

            let attempt =
                Attempt { quorum: Arc::clone(self), acquisition, began: now, has_run: false };
            return self.driver.spawn(attempt.run());
        }
    }
}

/// Starts the next attempt when it is dropped, also after a panic.
struct Attempt {
    quorum: Arc<Quorum>,
    acquisition: Arc<dyn Acquisition>,
    began: Instant,
    has_run: bool,
}

impl Attempt {
    async fn run(mut self) {
        self.has_run = true;
        self.quorum.backlog.lock().starting -= 1;
        self.quorum.start_next();

        self.quorum.acquire(&*self.acquisition).await;
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut backlog = self.quorum.backlog.lock();
        backlog.end(&*self.acquisition);

        if self.has_run {
            backlog.note_attempt(self.began.elapsed());
            drop(backlog);
            self.quorum.start_next();
        } else {
            // The driver has ended. Acquisitions refer to the engine, which refers to this store,
            // so none may stay behind.
            let queues = mem::take(&mut backlog.queues);
            drop(backlog);
            drop(queues);
        }
    }
}
