//! Why the callers of a key wait, and so which error ends a wait that times out.
//!
//! `Contended` says that another caller had the lock, and `skip_if_locked` turns that into success.
//! An outage that is reported as contention therefore skips a job in silence. The reverse mistake
//! raises an alarm about a healthy server. [`WaitReason::verdict`] alone chooses between the two.

use std::time::Duration;

use crate::{
    types::{
        error::{BackendError, BackendErrorKind},
        kind::Contention,
        waiter::Refusal,
    },
    util::clock::Instant,
};

#[derive(Debug)]
pub(super) struct WaitReason {
    /// The last known reason why the lock is unavailable.
    last: Option<Refusal>,
    /// When the manager last learned a reason.
    learned_at: Instant,
    /// When other callers last stopped keeping the waiters out, and how they had done so.
    ended_contention: Option<(Instant, Contention)>,
    /// The error of the last response, if that was undecided.
    undecided: Option<BackendError>,
}

/// A waiter whose `timeout` has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimedOut {
    pub(super) now: Instant,
    /// Until when it waits for a response.
    pub(super) response_deadline: Instant,
    pub(super) attempt: Duration,
    pub(super) displaced: Option<(Instant, Contention)>,
    pub(super) request: Request,
    /// The request was sent so that this waiter would not get an old reason.
    pub(super) is_last_try: bool,
    /// A response has found the lock retained, and the second request has no response yet.
    pub(super) has_demanded: bool,
}

/// The state of the key's acquisition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    None,
    Queued,
    InFlight,
    Overdue,
}

/// The events.
impl WaitReason {
    pub(super) fn new() -> Self {
        Self {
            last: None,
            learned_at: Instant::from_nanos(0),
            ended_contention: None,
            undecided: None,
        }
    }

    /// A response, a failure or the manager's own holders have shown why the lock is unavailable.
    pub(super) fn learn(&mut self, reason: Refusal, now: Instant) {
        self.last = Some(reason);
        self.learned_at = now;
    }

    /// This manager holds or keeps the lock. A waiter that times out from now on has lost to it, and
    /// not to an earlier outage.
    pub(super) fn note_own_holder(&mut self) {
        self.last = Some(Refusal::BUSY);
    }

    /// The reason is out of date, and would refuse a lock that may be free.
    pub(super) fn forget(&mut self) {
        self.last = None;
    }

    /// The manager leaves the lock free, and has seen no other holder since. Only the error of its
    /// release still explains a wait.
    pub(super) fn note_yield(&mut self) {
        if self.is_contention() {
            self.forget();
        }
    }

    /// Other callers have kept the waiters out until now, if they have.
    pub(super) fn note_contention(&mut self, now: Instant) {
        if let Some(Refusal::Busy { cause, .. }) = self.last {
            self.ended_contention = Some((now, cause));
        }
    }

    /// The waiters' next request may succeed.
    pub(super) fn end_contention(&mut self, now: Instant) {
        self.note_contention(now);
        self.forget();
    }

    /// A request has ended, with a response or a failure.
    pub(super) fn note_request_ended(&mut self) {
        self.undecided = None;
    }

    /// Neither the request nor a rival has won. Only contention of the last attempt still counts.
    pub(super) fn note_undecided(&mut self, error: BackendError, now: Instant, attempt: Duration) {
        self.undecided = Some(error);

        let is_recent = now < self.learned_at + attempt;
        if !is_recent || !self.is_contention() {
            self.forget();
        }
    }
}

/// The questions.
impl WaitReason {
    pub(super) fn last(&self) -> Option<&Refusal> {
        self.last.as_ref()
    }

    /// Whether the lock was found taken, but longer ago than `slack`.
    pub(super) fn is_old_contention(&self, now: Instant, slack: Duration) -> bool {
        self.is_contention() && self.learned_at + slack < now
    }

    /// The error for a waiter, or `None` if it must first wait for the pending response.
    pub(super) fn verdict(&self, waiter: TimedOut) -> Option<Refusal> {
        let TimedOut { request, is_last_try, has_demanded, .. } = waiter;
        let has_time = waiter.now < waiter.response_deadline;

        // A request without a reply for a whole attempt makes each earlier reason too old.
        if request != Request::Overdue {
            if is_last_try && has_time {
                return None;
            }
            if self.last.is_some() {
                return self.last.clone();
            }
            if !has_time && let Some(cause) = self.recent_contention(waiter) {
                return Some(Refusal::because(cause));
            }
        }

        if has_demanded {
            // The first response said that the lock is taken.
            return (!has_time).then_some(Refusal::BUSY);
        }
        if has_time {
            return (request == Request::Overdue).then(|| Refusal::Backend(no_response()));
        }

        Some(Refusal::Backend(match &self.undecided {
            Some(error) => error.clone(),
            None if request == Request::Queued => BackendError::overloaded(),
            None => no_response(),
        }))
    }

    fn is_contention(&self) -> bool {
        matches!(self.last, Some(Refusal::Busy { .. }))
    }

    /// A waiter that had less than an attempt left when the contention ended has lost its time to
    /// other callers, and not to a silent server.
    fn recent_contention(&self, waiter: TimedOut) -> Option<Contention> {
        self.ended_contention.into_iter().chain(waiter.displaced).find_map(|(ended_at, cause)| {
            (waiter.response_deadline < ended_at + waiter.attempt).then_some(cause)
        })
    }
}

fn no_response() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "the server did not respond")
}

#[cfg(test)]
mod tests;
