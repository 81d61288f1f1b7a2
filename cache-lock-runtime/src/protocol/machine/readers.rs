//! The readers of one manager, which share one tenure.
//!
//! A reader joins without a request if no writer is known to wait, the share lasts long enough, and
//! the server has replied recently. Otherwise one extension, the *check*, decides for all readers
//! that arrive meanwhile.

use std::{mem, time::Duration};

use super::Machine;
use crate::{
    protocol::{
        messages::{Extended, Extension},
        phase::Phase,
        tenure::{Check, Tenure},
    },
    types::{
        error::{BackendError, BackendErrorKind},
        lease::valid_until,
        waiter::Refusal,
    },
    util::clock::Instant,
};

/// How long readers rely on a reply. If it is longer, a writer whose demand is lost waits longer.
/// If it is shorter, more readers wait for a check, which costs a request.
const TRUSTED_FOR: Duration = Duration::from_millis(100);

impl Machine<'_> {
    /// The server has granted a share. All waiting readers enter together, even if a writer is
    /// next.
    pub(super) fn on_share_acquired(&mut self, mut tenure: Tenure) {
        let expire = tenure.expire;
        let requested_at = tenure.cohort.requested_at;

        self.queue.reason.end_contention(self.env.now);
        tenure.check = if tenure.cohort.has_remote_waiter {
            deferred(self.env.now)
        } else {
            Check::Due(self.env.now)
        };
        self.queue.phase = Phase::Holding(tenure);
        self.admit_readers(Some(expire), requested_at);

        match mem::replace(&mut self.queue.phase, Phase::Idle) {
            Phase::Holding(tenure) if !tenure.has_leases() => return self.pass_on(tenure),
            holding => self.queue.phase = holding,
        }

        self.check_share();
    }

    /// A reader has joined the queue of a share that is held. `is_first`: no other reader waits.
    pub(super) fn join_readers(&mut self, is_first: bool) {
        self.replace_lost_tenure();
        let Phase::Holding(tenure) = &self.queue.phase else { return };

        let now = self.env.now;
        if !tenure.cohort.has_remote_waiter && now - tenure.cohort.requested_at < TRUSTED_FOR {
            self.admit_readers(None, now);
        }

        let has_sent_check = self.check_share();
        if has_sent_check && is_first {
            // The last refusal may be old, and would refuse a reader after the writer has left.
            self.queue.reason.forget();
        }
    }

    /// A demand comes from a writer or from a forced release. No reader may be refused for the
    /// latter, so a new check decides. The reply to one in flight may be older, and no longer counts.
    pub(super) fn on_demand_for_share(&mut self) {
        let Phase::Holding(tenure) = &mut self.queue.phase else { return };

        tenure.cohort.has_remote_waiter = true;
        if !matches!(tenure.check, Check::Deferred(_)) {
            tenure.check = deferred(self.env.now);
        }
        self.check_share();
    }

    /// A check has found that a writer waits.
    fn on_bar(&mut self) {
        if let Phase::Holding(tenure) = &mut self.queue.phase {
            tenure.cohort.has_remote_waiter = true;
            tenure.check = Check::Due(self.env.now + TRUSTED_FOR);
            self.refuse_timed_out(Some(self.busy()));
        }
    }

    /// Sends a check if readers wait and it is due. Returns whether it did.
    pub(super) fn check_share(&mut self) -> bool {
        let now = self.env.now;
        let Phase::Holding(tenure) = &mut self.queue.phase else { return false };
        let Some(front) = self.queue.waiters.front() else { return false };
        let is_due = match tenure.check {
            Check::Due(due) => now >= due,
            Check::Deferred(due) => {
                now >= due || !self.queue.waiters.all_can_wait(due + TRUSTED_FOR)
            }
            Check::Sent(_) => false,
        };
        if !is_due {
            return false;
        }

        let key = self.env.key.clone();
        let token = tenure.token.clone();
        let expire = front.settings.expire;

        tenure.check = Check::Sent(now);
        self.queue.expires_by = self.queue.expires_by.max(now + self.env.attempt + expire);
        self.effects.check = Some(Box::new(Extension { key, token, expire }));
        true
    }

    /// The check that was submitted at `submitted` has a result. If the record is gone,
    /// [`on_record_gone`](Self::on_record_gone) has already been called.
    pub(crate) fn on_check_result(
        &mut self,
        check: &Extension,
        submitted: Instant,
        result: Result<(Instant, Extended), BackendError>,
    ) {
        let now = self.env.now;
        let Phase::Holding(tenure) = &mut self.queue.phase else { return };
        if tenure.token != check.token || tenure.check != Check::Sent(submitted) {
            return;
        }

        let error = match result {
            Ok((sent_at, Extended::Held)) => {
                tenure.valid_until = tenure.valid_until.max(valid_until(sent_at, check.expire));
                tenure.cohort.requested_at = sent_at;
                tenure.cohort.has_remote_waiter = false;
                tenure.check = Check::Due(now);
                self.queue.backoff.reset();
                self.queue.reason.end_contention(self.env.now);

                self.admit_readers(Some(check.expire), now);
                self.check_share();
                return;
            }
            Ok((_, Extended::Barred | Extended::Gone)) => return self.on_bar(),
            Ok((_, Extended::Unconfirmed)) => {
                BackendError::new(BackendErrorKind::Unavailable, "too few replicas have the lock")
            }
            Err(error) => error,
        };

        tenure.check = Check::Due(self.queue.backoff.slowly(now));
        if !error.is_transient() {
            self.refuse_all(&Refusal::Backend(error.clone()));
        }
        self.refuse_timed_out(Some(Refusal::Backend(error)));
    }

    /// Issues leases to the first waiters for which the share lasts long enough. `requested`: the
    /// length that the server has just granted, which no further request would improve.
    fn admit_readers(&mut self, requested: Option<Duration>, acquired: Instant) {
        let now = self.env.now;
        let Phase::Holding(tenure) = &mut self.queue.phase else { return };
        if tenure.is_gone || now >= tenure.valid_until {
            return;
        }

        while let Some(front) = self.queue.waiters.front()
            && (requested == Some(front.settings.expire) || tenure.lasts_for(&front.settings, now))
        {
            let Some(waiter) = self.queue.waiters.pop_front() else { break };
            let lease = tenure.issue_lease(&waiter, acquired, self.env);
            self.effects.wake.extend(waiter.resolve(Ok(lease)));
        }
    }
}

/// The readers that hold the share often end before this time, and then no check is needed.
fn deferred(now: Instant) -> Check {
    Check::Deferred(now + TRUSTED_FOR)
}
