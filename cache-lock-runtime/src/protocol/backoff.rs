//! The pause before a key's next request, after one that found the lock taken or that failed.
//!
//! | the manager | pauses by |
//! |---|---|
//! | gets no push when the lock is released | `polling`, or `polling_sparingly` on a quorum |
//! | expects a push, or knows when the lock becomes free | `listed` |
//! | had a request fail, or polls for one of many permits | `slowly` |
//! | is first on the waiting list during a yield | `in_yield` |
//! | has yielded | `after_yield` |
//!
//! Two rules hold. Every pause is bounded, so a lost push delays a waiter but never strands it. And
//! after a yield, clients that poll come first, then the first manager on the waiting list, and
//! last the manager that has yielded. Otherwise a busy manager would take its own lock back, and
//! the others would starve.
//!
//! Each key has its own `Backoff`, under the key's mutex. It only returns times, and the driver
//! runs the timer.

use std::time::Duration;

use fastrand::Rng;

use crate::util::clock::Instant;

/// Polling starts with this pause, since most sections are short. A longer one notices a release
/// later, and a shorter one costs the server more requests.
const SHORTEST_PAUSE: Duration = Duration::from_micros(400);
/// The pause of a long wait or outage. A longer one notices a release or a recovery later, and a
/// shorter one costs more requests for as long as the wait lasts.
const LONGEST_PAUSE: Duration = Duration::from_millis(64);
/// A pause is the wait so far divided by this, so polling adds little to the wait. A larger divisor
/// costs more requests. With a smaller one, an old waiter polls so rarely that it misses yields.
/// The cost row `busy-managers` shows both.
const WAIT_DIVISOR: u32 = 256;

/// After a yield, the first manager on the waiting list pauses for up to this long. If the pause is
/// shorter, fewer clients that poll find the lock free. If it is longer, the lock is unused for
/// longer (the test `contended_lock_stays_free_four_times_a_second`).
const IN_YIELD: Duration = Duration::from_millis(4);
/// The manager that has yielded pauses for up to this much longer. With less, it may overtake the
/// first manager on the waiting list. With more, its callers wait longer although no rival may
/// exist.
const AFTER_YIELD: Duration = Duration::from_millis(2);

/// The shortest pause and the divisor of [`Backoff::slowly`]. Shorter pauses add load to a server
/// that is failing or busy, and longer ones notice its recovery later.
const SLOW_SHORTEST: Duration = Duration::from_millis(4);
const SLOW_WAIT_DIVISOR: u32 = 16;

/// A manager on the waiting list retries when the holder's lease expires, but within these bounds.
///
/// The upper bound must stay below 5 s, since the waiting list expires that long after the last
/// request. A higher one lengthens the delay after a lost grant, and a lower one costs more
/// requests (the test `listed_waiter_retries_every_second`). The lower bound likewise trades the
/// delay after an expiry against requests.
const LISTED: (Duration, Duration) = (Duration::from_millis(5), Duration::from_secs(1));

/// The pauses of one wait. They have jitter, so that waiters do not retry together (M. Brooker,
/// *Exponential Backoff And Jitter*, 2015).
#[derive(Debug)]
pub(crate) struct Backoff {
    /// When the first pause of this wait began.
    since: Option<Instant>,
    random: Rng,
    /// How much longer a yield lasts on a quorum, so that distant rivals can reach the free lock.
    /// It is zero on other stores.
    pub(crate) distance: Duration,
}

impl Backoff {
    pub(crate) fn new(random: u64) -> Self {
        Self { since: None, random: Rng::with_seed(random), distance: Duration::ZERO }
    }

    /// A seed for the pauses of another key.
    pub(crate) fn seed(&mut self) -> u64 {
        self.random.u64(..)
    }

    /// Starts the next wait with short pauses again.
    pub(crate) fn reset(&mut self) {
        self.since = None;
    }

    /// When to poll a taken lock again. `remaining` is the rest of the holder's lease, if that has
    /// an expiry.
    pub(crate) fn polling(&mut self, now: Instant, remaining: Option<Duration>) -> Instant {
        self.poll_after(SHORTEST_PAUSE, now, remaining)
    }

    /// Like [`polling`](Self::polling), on a quorum. Each poll goes to every server there, and fast
    /// polls would take the CPU from the holder.
    ///
    /// The pause soon grows to [`IN_YIELD`], so that one poll still falls within each yield. After
    /// a second it grows further, as on one server.
    pub(crate) fn polling_sparingly(
        &mut self,
        now: Instant,
        remaining: Option<Duration>,
    ) -> Instant {
        let shortest = (self.waited(now) / 2).clamp(SHORTEST_PAUSE, IN_YIELD);
        self.poll_after(shortest, now, remaining)
    }

    fn poll_after(
        &mut self,
        shortest: Duration,
        now: Instant,
        remaining: Option<Duration>,
    ) -> Instant {
        let pause = (self.waited(now) / WAIT_DIVISOR).clamp(shortest, LONGEST_PAUSE);
        // `PTTL` rounds down to a millisecond, so a retry at that time could still find the lock
        // taken.
        let end = remaining.map_or(pause, |left| left + Duration::from_millis(1));
        now + self.upper_half(pause).min(end)
    }

    /// The pause after a failure, and between polls that cost the server much.
    pub(crate) fn slowly(&mut self, now: Instant) -> Instant {
        let pause = (self.waited(now) / SLOW_WAIT_DIVISOR).clamp(SLOW_SHORTEST, LONGEST_PAUSE);
        now + self.upper_half(pause)
    }

    /// When to retry if no push arrives, as when the holder has crashed and its lease expires.
    pub(crate) fn listed(&mut self, now: Instant, remaining: Option<Duration>) -> Instant {
        let pause = remaining.unwrap_or(LISTED.1).clamp(LISTED.0, LISTED.1);
        // This jitter only lengthens the pause, by up to a sixteenth, since an earlier retry would
        // come before the holder's lease has expired.
        now + (pause + pause / 8 - self.upper_half(pause / 8))
    }

    /// When the first manager on the waiting list retries after a yield. Until then, clients that
    /// poll can find the lock free.
    pub(crate) fn in_yield(&mut self, now: Instant) -> Instant {
        now + self.upper_half(IN_YIELD)
    }

    /// When the manager that has yielded may request the lock again.
    pub(crate) fn after_yield(&mut self, now: Instant) -> Instant {
        now + (IN_YIELD + self.distance + self.upper_half(AFTER_YIELD))
    }

    fn waited(&mut self, now: Instant) -> Duration {
        now - *self.since.get_or_insert(now)
    }

    /// A random time between half of `pause` and all of it.
    fn upper_half(&mut self, pause: Duration) -> Duration {
        let half = pause / 2;
        half + half.mul_f64(self.random.f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::from_nanos(1_000_000_000);

    fn after(start: Instant, due: Instant) -> Duration {
        due - start
    }

    #[test]
    fn polling_slows_down_with_the_wait_and_ends_with_the_lease() {
        let mut backoff = Backoff::new(0);
        let first = after(START, backoff.polling(START, None));
        assert!(first >= SHORTEST_PAUSE / 2 && first < SHORTEST_PAUSE, "{first:?}");

        let later = START + Duration::from_secs(8);
        let pause = after(later, backoff.polling(later, None));
        assert!(pause >= Duration::from_micros(15_625) && pause < Duration::from_micros(31_250));

        let far = START + Duration::from_hours(1);
        assert!(after(far, backoff.polling(far, None)) < LONGEST_PAUSE);
        let left = Some(Duration::from_millis(3));
        assert!(after(far, backoff.polling(far, left)) <= Duration::from_millis(4));

        backoff.reset();
        assert!(after(far, backoff.polling(far, None)) < SHORTEST_PAUSE);
    }

    #[test]
    fn a_listed_manager_asks_within_the_bounds() {
        let mut backoff = Backoff::new(7);
        let mut of = |left: Option<u64>| {
            let left = left.map(Duration::from_millis);
            after(START, backoff.listed(START, left)).as_millis()
        };

        for _ in 0..100 {
            assert!((5..6).contains(&of(Some(0))));
            assert!((200..226).contains(&of(Some(200))));
            assert!((1000..1126).contains(&of(Some(60_000))));
            assert!((1000..1126).contains(&of(None)));
        }
    }

    #[test]
    fn pauses_differ() {
        let mut backoff = Backoff::new(3);
        let pauses: std::collections::HashSet<_> =
            (0..100).map(|_| backoff.polling(START, None).as_nanos()).collect();
        assert!(pauses.len() > 90);
    }
}
