//! A waiter whose timeout ends.

use std::sync::Arc;

use super::Machine;
use crate::{
    protocol::{
        phase::Phase,
        wait_reason::{Request, TimedOut},
    },
    types::waiter::{Refusal, Waiter},
};

impl Machine<'_> {
    /// Requests the lock once more if the response that found it taken is old. A lock may become
    /// free without a push: one that was kept, and one whose ticket was adopted.
    pub(crate) fn retry_before_timeout(&mut self, waiter: &Waiter) {
        if !self.queue.reason.is_old_contention(self.env.now, waiter.settings.slack()) {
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

    /// Removes a waiter that has timed out, and returns its error. Returns `None` if it must first
    /// wait for the pending response.
    pub(crate) fn give_up(&mut self, waiter: &Arc<Waiter>) -> Option<Refusal> {
        let now = self.env.now;
        let pending = self.queue.phase.pending();

        let request = match (pending, self.env.sent) {
            (None, _) => Request::None,
            (Some(_), None) => Request::Queued,
            (Some(pending), Some(sent)) if now < sent + self.env.attempt(pending.expire) => {
                Request::InFlight
            }
            (Some(_), Some(_)) => Request::Overdue,
        };
        let refusal = self.queue.reason.verdict(TimedOut {
            now,
            response_deadline: waiter.response_deadline,
            attempt: self.env.attempt(waiter.settings.expire),
            displaced: waiter.displaced,
            request,
            is_last_try: pending.is_some_and(|pending| pending.is_last_try),
            has_demanded: self.queue.phase.has_demanded(),
        })?;

        self.remove(waiter);
        Some(refusal)
    }
}
