//! Retention: a manager holds an idle lock briefly, since the next caller may be a local one.
//!
//! Another manager that requests the lock *demands* it by a push, like the blocking notification of
//! the VMS lock manager (W. Snaman, D. Thiel, *The VAX/VMS Distributed Lock Manager*, 1987).

use std::{mem, sync::Arc, time::Duration};

use super::Machine;
use crate::{
    protocol::{
        cohort::Succession,
        effects::LeaseEvent,
        messages::RequestKind,
        phase::{Pending, Phase, Registered, Retained},
        tenure::Tenure,
    },
    types::{lease::Lease, waiter::Waiter},
};

/// The time that a holder needs to react to a demand. With less, a caller that does not wait is
/// refused an idle lock. With more, each refusal of a lock that is in use comes later.
const RELEASED_WITHIN: Duration = Duration::from_millis(10);

impl Machine<'_> {
    /// Whether to retain the lock after this section. It is not retained if another manager waits,
    /// or may have been waiting unnoticed for a long time.
    pub(super) fn should_retain(&self, tenure: &Tenure, lease: &Lease) -> bool {
        !lease.settings.retain.is_zero()
            && self.env.demandable
            && tenure.token.is_retainable()
            && self.queue.waiters.is_empty()
            && !tenure.cohort.has_remote_waiter
            // After a long `extend`, a crash would block the others for all of that time.
            && tenure.valid_until - self.env.now <= tenure.expire
            && tenure.cohort.succession(self.env.now) == Succession::HandOver
    }

    /// The lease is not renewed while it is retained.
    pub(super) fn retain(&mut self, tenure: Tenure, retain: Duration) {
        let until = (self.env.now + retain).min(tenure.valid_until);
        self.queue.phase = Phase::Retaining(Retained { tenure, until });
        self.effects.lease_event = Some(LeaseEvent::Retained);
    }

    /// Gives the retained tenure to a new waiter if it suits that waiter's settings, and otherwise
    /// requests a new one.
    pub(super) fn reuse(&mut self, waiter: &Arc<Waiter>) {
        let Some(tenure) = self.take_retained() else { return };
        if tenure.suits(&waiter.settings, self.env.now) {
            self.hand_over(tenure, self.env.now);
            self.effects.lease_event = Some(LeaseEvent::Reused);
        } else {
            self.request_first(Some(tenure.token));
        }
    }

    /// Releases a retained lock, because no caller has arrived or another manager waits.
    pub(super) fn stop_retaining(&mut self) {
        if let Some(tenure) = self.take_retained() {
            self.release(tenure, false);
        }
    }

    fn take_retained(&mut self) -> Option<Tenure> {
        match mem::replace(&mut self.queue.phase, Phase::Idle) {
            Phase::Retaining(Retained { tenure, .. }) => Some(tenure),
            other => {
                self.queue.phase = other;
                None
            }
        }
    }

    /// Retries once before it refuses callers that do not wait: the first request has demanded the
    /// lock, so a manager that only retains it is releasing it now. Returns false if a waiter can
    /// wait anyway, if the first waiter has no time for a second request, or if this was the second
    /// request.
    pub(super) fn retry_after_demand(&mut self, pending: &Pending) -> bool {
        let now = self.env.now;
        let Some(sent) = self.env.sent else { return false };
        let Some(front) = self.queue.waiters.front() else { return false };
        let deadline = front.response_deadline;
        let round_trip = now - sent;

        // The demand and the release make one round trip of the holder, which may be further from
        // the server. A longer wait would have `skip_if_locked` wait for a job that is running.
        let released_by = now + round_trip * 2 + RELEASED_WITHIN;
        // On a slow connection the pause is shorter, so that the second reply still arrives in
        // time.
        let latest = deadline - round_trip * 2;
        let earliest = now + round_trip;
        let due = released_by.min(latest).max(earliest);
        let has_time = due + round_trip < deadline;

        // The second request uses a token that is not on the waiting list.
        let is_first = matches!(pending.kind, RequestKind::New | RequestKind::Pass(_));
        if !has_time || !is_first || self.queue.waiters.can_wait(now) {
            return false;
        }

        self.queue.phase = Phase::Registered(Registered {
            token: pending.token.clone(),
            kind: RequestKind::Demanded,
            expire: pending.expire,
            due,
        });
        true
    }
}
