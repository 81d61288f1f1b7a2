//! The times of an offer: a lease that was issued to a waiter whose future has not taken it yet.
//!
//! The manager cannot know whether that future is about to be polled, is *slow* (its thread is busy
//! or blocked), or is *parked* (it is never polled again). If an offer never ended, one parked
//! future would keep every other caller out. If it ended too soon, a slow caller would never get
//! even a free lock. So an offer is short while others wait, and longer while none does:
//!
//! ```text
//! made ---------------- head_start_ends ------------------------------ ends_alone
//!   reserved for the      |   1, 2, 4, ... further waiters are woken,
//!   waiter                |   and the first that is polled takes over
//!                         +-- the offer ends here if another manager waits
//! ```
//!
//! A waiter leaves the queue if it misses its offer or is woken for another's. A parked caller
//! never rejoins, so one that does counts as slow. `Waiter::delay` then says how long it took to be
//! polled, and its next offer lasts longer. No offer is renewed, so each must end while most of its
//! lease is left for the body.
//!
//! This file only computes times, under the key's mutex. `machine/offers.rs` acts on them.

use std::{sync::Arc, time::Duration};

use super::effects::Env;
use crate::{
    types::{fence::TokenRange, kind::Lane, options::Settings, waiter::Waiter},
    util::clock::Instant,
};

/// The head start of a caller that is not known to be slow. If it is longer, a parked caller delays
/// the others for longer. If it is shorter, callers on a busy runtime lose their order (the test
/// `wake_ups_double_after_the_head_start`).
const HEAD_START: Duration = Duration::from_millis(100);
/// The pause before more waiters are woken. A shorter one wakes waiters needlessly, which disturbs
/// their order and slows a busy runtime down. With a longer one, a running caller waits longer
/// behind parked ones (the test `call_passes_many_parked_waiters`).
const WAKE_PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Offer {
    pub(super) waiter: Arc<Waiter>,
    /// The tenure's fencing tokens before the lease took one. No caller has seen that token, so a
    /// take-over reuses it and needs no request.
    pub(super) fencing_tokens: TokenRange,
    /// A running caller of this manager cannot take the lease over. The offer then ends with the
    /// head start, as it does for another manager.
    pub(super) is_in_the_way: bool,
    pub(super) head_start_ends: Instant,
    /// The first wake-up that the caller has not reacted to. It may be that of an earlier offer, so
    /// that repeated offers to a parked caller end.
    pub(super) woken: Instant,
    made: Instant,
    /// When the offer ends if no other caller is known to wait.
    ends_alone: Instant,
    /// When further waiters are woken next.
    next_wake_at: Instant,
    next_wake_count: usize,
    /// When all remaining waiters are woken, shortly before a slow caller's offer ends. That caller
    /// gets another offer only if the queue is empty then, so parked waiters must have left it.
    wake_all_at: Instant,
}

impl Offer {
    pub(super) fn new(waiter: &Arc<Waiter>, fencing_tokens: TokenRange, env: &Env<'_>) -> Self {
        let now = env.now;
        let head_start_ends = now + head_start(waiter, env);
        let ends_alone = now + length_alone(waiter, env);

        // Readers do not block each other, so a reader's offer wakes no further waiters.
        let wakes_others = env.lane != Lane::Read;
        let is_slow = waiter.delay.is_some();
        let next_wake_at = if wakes_others { head_start_ends } else { Instant::FAR };
        let wake_all_at = if wakes_others && is_slow {
            (ends_alone - WAKE_PAUSE).max(now + WAKE_PAUSE)
        } else {
            Instant::FAR
        };

        Self {
            waiter: Arc::clone(waiter),
            fencing_tokens,
            is_in_the_way: false,
            head_start_ends,
            woken: waiter.woken_since(now),
            made: now,
            ends_alone,
            next_wake_at,
            next_wake_count: 1,
            wake_all_at,
        }
    }

    pub(super) fn ends(&self, has_remote_waiter: bool) -> Instant {
        if has_remote_waiter || self.is_in_the_way { self.head_start_ends } else { self.ends_alone }
    }

    pub(super) fn wakes_at(&self) -> Instant {
        self.next_wake_at.min(self.wake_all_at)
    }

    /// Returns how many further waiters to wake now. The number doubles each time, so that a
    /// thousand parked waiters take only ten pauses.
    pub(super) fn widen(&mut self, now: Instant) -> usize {
        if now >= self.wake_all_at {
            self.wake_all_at = Instant::FAR;
            return usize::MAX;
        }
        if now < self.next_wake_at {
            return 0;
        }

        let count = self.next_wake_count;
        self.next_wake_at = now + WAKE_PAUSE;
        self.next_wake_count = count.saturating_mul(2);
        count
    }

    /// Whether the caller should get another offer when this one ends. That needs a caller that is
    /// known to be slow rather than parked, is likely to be polled soon, and has not timed out.
    pub(super) fn is_awaited(&self, now: Instant) -> bool {
        let is_expected = self.waiter.delay.is_some_and(|delay| now < self.woken + delay * 2);
        is_expected && !self.is_in_the_way && now < self.waiter.wait_deadline
    }

    /// Doubles the length of an offer to a lock set when it would end, up to the caller's timeout.
    /// Otherwise a slow caller would have to request all locks again, and would gain only one lock
    /// with each missed offer. A set without renewal does request them again (the test
    /// `unrenewed_set_of_a_slow_caller_is_acquired`). Returns false if the offer is unchanged.
    pub(super) fn prolong_for_set(&mut self, now: Instant) -> bool {
        let Waiter { settings, response_deadline, .. } = &*self.waiter;
        let end = (self.made + longest(settings)).min(*response_deadline);
        let is_prolonged = settings.is_in_set
            && settings.renew
            && (self.ends_alone..end).contains(&now)
            && self.waiter.has_untaken_lease();

        if is_prolonged {
            let age = now - self.made;
            self.ends_alone = end.min(now + age);
        }
        is_prolonged
    }
}

/// How long the lease is reserved for the waiter. A slow caller gets more time, but at most one
/// attempt, which is the longest that an unpolled future may delay other callers.
fn head_start(waiter: &Waiter, env: &Env<'_>) -> Duration {
    // With a short lease, the whole offer is shorter than `HEAD_START`.
    let shortest = usual_length(&waiter.settings, env).min(HEAD_START);
    let needed = time_needed(waiter).min(env.attempt);
    needed.max(shortest)
}

/// How long an offer lasts if no other caller is known to wait.
fn length_alone(waiter: &Waiter, env: &Env<'_>) -> Duration {
    // Without pushes, the manager would not learn that another one waits, so a slow caller gets
    // only its head start. A set is exempt, since it cannot be offered its locks again.
    let may_outlast_head_start = env.demandable || waiter.settings.is_in_set;
    let length = if may_outlast_head_start { time_needed(waiter) } else { head_start(waiter, env) };

    length.max(usual_length(&waiter.settings, env))
}

/// The length of an offer to a caller that is not known to be slow. With less, the callers of a
/// busy runtime lose their leases during a burst, and request them again. With more, the body gets
/// less of its lease.
fn usual_length(settings: &Settings, env: &Env<'_>) -> Duration {
    (settings.expire / 10).min(env.attempt)
}

/// The time that a slow caller needs, which is zero for other callers. It is twice the caller's
/// last polling delay, since the next delay may be longer.
fn time_needed(waiter: &Waiter) -> Duration {
    let Some(delay) = waiter.delay else { return Duration::ZERO };
    (delay * 2).min(longest(&waiter.settings))
}

/// The longest offer. An offered lease is not renewed, so the offer ends when the first renewal
/// would be due. Without renewal or with `max_hold`, the offer uses up the body's time, so it gets
/// only a tenth (the test `offer_to_a_slow_caller_is_bounded`).
fn longest(settings: &Settings) -> Duration {
    if settings.renew && settings.max_hold.is_none() {
        settings.expire / 3
    } else {
        settings.expire / 10
    }
}
