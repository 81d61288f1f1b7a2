//! A waiter whose timeout ends.

use std::sync::Arc;

use super::Machine;
use crate::{
    protocol::phase::Phase,
    types::{
        error::{BackendError, BackendErrorKind},
        waiter::{Refusal, Waiter},
    },
    util::clock::Instant,
};

impl Machine<'_> {
    /// Requests the lock once more if the response that found it taken is old. A lock may become
    /// free without a push: one that was kept, and one whose ticket was adopted.
    pub(crate) fn retry_before_timeout(&mut self, waiter: &Waiter) {
        let is_old = self.queue.refused_at + waiter.settings.slack() < self.env.now;
        if !is_old || !matches!(self.queue.refusal, Some(Refusal::Busy { .. })) {
            return;
        }

        self.end_pause();
        if let Some(pending) = self.queue.phase.pending_mut() {
            pending.is_last_try = true;
        }
    }

    /// Sends the next request now, if the manager is waiting for its timer.
    pub(crate) fn end_pause(&mut self) {
        if let Phase::Registered(registered) = &mut self.queue.phase {
            registered.due = self.env.now;
            self.on_timer();
        }
    }

    /// Forgets the last refusal, since the waiters' next request may succeed.
    pub(super) fn end_contention(&mut self) {
        self.note_contention();
        self.queue.refusal = None;
    }

    /// Records that other callers have kept the waiters out until now, if they have.
    pub(super) fn note_contention(&mut self) {
        if let Some(Refusal::Busy { cause, .. }) = self.queue.refusal {
            self.queue.ended_contention = Some((self.env.now, cause));
        }
    }

    /// The refusal for a waiter that had less than an attempt left when the contention ended. Its
    /// time has gone to other callers, and not to a silent server.
    fn recent_contention(&self, waiter: &Waiter) -> Option<Refusal> {
        let (ended_at, cause) = self.queue.ended_contention?;
        let attempt = self.env.attempt(waiter.settings.expire);

        (waiter.response_deadline < ended_at + attempt).then(|| Refusal::because(cause))
    }

    /// Removes a waiter that has timed out, and returns its error. Returns `None` if it must first
    /// wait for the pending response.
    pub(crate) fn give_up(&mut self, waiter: &Arc<Waiter>) -> Option<Refusal> {
        let now = self.env.now;
        let pending = self.queue.phase.pending();
        let is_queued = pending.is_some() && self.env.sent.is_none();
        let is_last_try = pending.is_some_and(|pending| pending.is_last_try);

        let overdue_at = match (pending, self.env.sent) {
            (Some(pending), Some(sent)) => sent + self.env.attempt(pending.expire),
            _ => Instant::FAR,
        };
        let is_overdue = now >= overdue_at;
        let has_time = now < waiter.response_deadline;

        let mut reason = self.queue.refusal.clone();
        if reason.is_none() && !has_time {
            reason = self.recent_contention(waiter);
        }

        let refusal = match reason {
            _ if is_last_try && !is_overdue && has_time => return None,
            Some(refusal) if !is_overdue => refusal,
            // The first response said that the lock is taken.
            _ if self.queue.phase.has_demanded() && has_time => return None,
            _ if self.queue.phase.has_demanded() => Refusal::BUSY,
            _ if (is_queued || self.queue.undecided.is_some()) && !has_time => {
                let error = self.queue.undecided.clone().unwrap_or_else(BackendError::overloaded);
                Refusal::Backend(error)
            }
            _ if is_overdue || !has_time => {
                let message = "the server did not respond";
                Refusal::Backend(BackendError::new(BackendErrorKind::Timeout, message))
            }
            _ => return None,
        };

        self.remove(waiter);
        Some(refusal)
    }
}
