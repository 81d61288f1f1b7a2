//! The times of an offer: a lease that was handed to a waiter whose future has not taken it yet.
//!
//! The waiter has a *head start*, after which other callers may take the lease over. If another
//! manager waits, the offer ends with the head start. `machine/offers.rs` has the events.

use std::{sync::Arc, time::Duration};

use super::effects::Env;
use crate::{
    types::{fence::TokenRange, kind::Lane, options::Settings, waiter::Waiter},
    util::clock::Instant,
};

/// The head start of a caller that is not known to be slow.
const HEAD_START: Duration = Duration::from_millis(100);
/// The pause between two rounds of calls. Calling all waiters at once would disturb their order,
/// and slow down a busy runtime.
const CALL_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Offer {
    pub(super) waiter: Arc<Waiter>,
    /// The tenure's fencing tokens before the lease took one. No caller has seen that one, so a
    /// take-over reuses it.
    pub(super) fencing_tokens: TokenRange,
    /// A running caller of this manager cannot use the tenure, and so waits like another manager.
    pub(super) is_in_the_way: bool,
    pub(super) head_start_ends: Instant,
    /// The first wake-up that the caller has not reacted to.
    pub(super) woken: Instant,
    made: Instant,
    /// When it ends if no other caller is known to wait.
    ends_alone: Instant,
    /// When further waiters are called next, and how many.
    next_call: (Instant, usize),
    /// When all remaining waiters are called. A slow caller gets another offer only if none of them
    /// has been polled by the end of this one.
    last_call: Instant,
}

impl Offer {
    pub(super) fn new(waiter: &Arc<Waiter>, fencing_tokens: TokenRange, env: &Env<'_>) -> Self {
        let (settings, now) = (&waiter.settings, env.now);
        // In a burst, a busy runtime needs this long.
        let usual = (settings.expire / 10).min(env.attempt);
        let needed = waiter.delay.map_or(Duration::ZERO, |delay| longest(settings).min(delay * 2));
        let head_start = needed.min(env.attempt).max(usual.min(HEAD_START));
        // Without pushes, the manager would not learn that another one waits. But a set cannot be
        // offered its locks again.
        let alone = if env.demandable || settings.is_in_set { needed } else { head_start };
        // Readers do not keep each other from a share.
        let first_call = if env.lane == Lane::Read { Instant::FAR } else { now + head_start };
        let ends_alone = now + alone.max(usual);
        let is_slow = waiter.delay.is_some() && env.lane != Lane::Read;
        let last_call =
            if is_slow { (ends_alone - CALL_PAUSE).max(now + CALL_PAUSE) } else { Instant::FAR };

        Self {
            waiter: Arc::clone(waiter),
            fencing_tokens,
            is_in_the_way: false,
            head_start_ends: now + head_start,
            woken: waiter.woken_since(now),
            made: now,
            ends_alone,
            next_call: (first_call, 1),
            last_call,
        }
    }

    /// `others_wait`: another manager is known to wait.
    pub(super) fn ends(&self, others_wait: bool) -> Instant {
        if others_wait || self.is_in_the_way { self.head_start_ends } else { self.ends_alone }
    }

    pub(super) fn calls_at(&self) -> Instant {
        self.next_call.0.min(self.last_call)
    }

    /// Returns how many further waiters to call now.
    pub(super) fn widen(&mut self, now: Instant) -> usize {
        if now >= self.last_call {
            self.last_call = Instant::FAR;
            return usize::MAX;
        }

        let (due, count) = self.next_call;
        if now < due {
            return 0;
        }
        self.next_call = (now + CALL_PAUSE, count.saturating_mul(2));
        count
    }

    /// Whether the caller has missed a turn before, and is therefore slow rather than parked, and
    /// is still likely to be polled.
    pub(super) fn is_awaited(&self, now: Instant) -> bool {
        let is_due = self.waiter.delay.is_some_and(|delay| now < self.woken + delay * 2);
        is_due && !self.is_in_the_way && now < self.waiter.wait_deadline
    }

    /// Doubles the time of a set's caller, who would otherwise have to request all locks again, up
    /// to the caller's timeout. Returns false if the offer stays as it is.
    pub(super) fn prolong_for_set(&mut self, now: Instant) -> bool {
        let Waiter { settings, response_deadline, .. } = &*self.waiter;
        let end = (self.made + longest(settings)).min(*response_deadline);
        let is_prolonged = settings.is_in_set
            && settings.renew
            && (self.ends_alone..end).contains(&now)
            && self.waiter.has_untaken_lease();
        if is_prolonged {
            self.ends_alone = end.min(now + (now - self.made));
        }
        is_prolonged
    }
}

/// An offer is not renewed, and its time counts towards `max_hold`. This limit leaves the body
/// enough of both.
fn longest(settings: &Settings) -> Duration {
    settings.expire / if settings.renew && settings.max_hold.is_none() { 3 } else { 10 }
}
