//! How long a lock has been held, as far as its records show.
//!
//! A token's serial number is the time of its creation, in microseconds on its host's wall clock.
//! So the age costs no request, and the token has the form that every release reads. But a waiter
//! keeps its token until it gets the lock, and no unfenced request stores that later time. So the
//! two lowest bits say how the token's time relates to the acquisition.

use std::time::Duration;

#[cfg(feature = "redis")]
use super::record::serial_in;
#[cfg(feature = "redis")]
use crate::util::clock;

const TIMING_BITS: u64 = 3;

/// A serial number below this is no time, but a plain counter. It is in the year 2005.
#[cfg(feature = "redis")]
const EARLIEST: u64 = 1 << 50;

/// By how much the clocks of two hosts may differ, in microseconds.
#[cfg(feature = "redis")]
const SKEW: u64 = 1_000_000;

/// When a token gets its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    /// At some time after its creation.
    Waits = 0,
    /// With its first request, or never.
    AtOnce = 1,
    /// At the time that its request stores in the fence.
    Fenced = 2,
}

impl Timing {
    pub(super) fn of(serial: u64) -> Self {
        let timings = [Self::AtOnce, Self::Fenced];
        let is_meant = |timing: &Self| *timing as u64 == serial & TIMING_BITS;
        timings.into_iter().find(is_meant).unwrap_or(Self::Waits)
    }

    /// The serial number that follows `last`. It rises even if the clock is set back.
    pub(super) fn serial_after(self, last: u64, since_epoch: Duration) -> u64 {
        let now = u64::try_from(since_epoch.as_micros()).unwrap_or_default();
        (now & !TIMING_BITS).max((last | TIMING_BITS) + 1) | self as u64
    }
}

/// How long a lock has been held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "redis"), expect(unreachable_pub, reason = "only the command uses it"))]
pub struct Age {
    /// The time since the acquisition.
    pub time: Duration,
    /// The time includes the holder's wait for the lock, so it is an upper bound.
    pub includes_wait: bool,
}

#[cfg(feature = "redis")]
impl Age {
    /// The age of the oldest of a lock's holders. `None` if a token has no time, or one in the future.
    /// `fence_age` is the time since the fence was set, in microseconds.
    #[must_use]
    pub fn of<'a>(
        tokens: impl IntoIterator<Item = &'a str>,
        fence_age: Option<i64>,
    ) -> Option<Self> {
        let serials: Option<Vec<_>> = tokens.into_iter().map(serial_in).collect();
        let now: u64 = clock::since_epoch().as_micros().try_into().ok()?;
        let fence = fence_age.and_then(|age| now.checked_add_signed(age.checked_neg()?));

        Self::at(now, serials?.into_iter().min()?, fence)
    }

    fn at(now: u64, serial: u64, fence: Option<u64>) -> Option<Self> {
        let latest = now + SKEW;
        if !(EARLIEST..=latest).contains(&serial) {
            return None;
        }

        // The fence may have expired, or be that of an earlier holder.
        let own_fence = fence.filter(|fence| (serial - SKEW..=latest).contains(fence));
        let (since, includes_wait) = match (Timing::of(serial), own_fence) {
            (Timing::AtOnce, _) => (serial, false),
            (Timing::Fenced, Some(fence)) => (fence, false),
            _ => (serial, true),
        };

        Some(Self { time: Duration::from_micros(now.saturating_sub(since)), includes_wait })
    }
}

#[cfg(all(test, feature = "redis"))]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;
    const NOW: u64 = 1_800_000_000 * SECOND;

    fn age(timing: Timing, created: u64, fence: Option<u64>) -> Option<(u64, bool)> {
        let serial = timing.serial_after(0, Duration::from_micros(created));
        let Age { time, includes_wait } = Age::at(NOW, serial, fence)?;
        Some(((time + Duration::from_millis(1)).as_secs(), includes_wait))
    }

    #[test]
    fn only_the_holders_own_fence_counts() {
        let created = NOW - 60 * SECOND;

        assert_eq!(age(Timing::Fenced, created, Some(NOW - 5 * SECOND)), Some((5, false)));
        assert_eq!(age(Timing::Waits, created, Some(NOW - 5 * SECOND)), Some((60, true)));
        assert_eq!(age(Timing::AtOnce, created, Some(NOW - 5 * SECOND)), Some((60, false)));
        for other in [None, Some(7), Some(NOW - 90 * SECOND), Some(NOW + 90 * SECOND)] {
            assert_eq!(age(Timing::Fenced, created, other), Some((60, true)), "{other:?}");
        }
    }

    #[test]
    fn counter_and_future_time_have_no_age() {
        assert_eq!(age(Timing::AtOnce, 1_000_000_000, None), None);
        assert_eq!(age(Timing::AtOnce, NOW + 2 * SECOND, None), None);
        assert_eq!(age(Timing::AtOnce, NOW + SECOND / 2, None), Some((0, false)));
    }

    #[test]
    fn serial_numbers_rise_while_the_clock_stands_or_falls() {
        let mut last = 0;
        for now in [NOW, NOW, NOW - SECOND, 0] {
            for timing in [Timing::Fenced, Timing::Waits, Timing::AtOnce] {
                let serial = timing.serial_after(last, Duration::from_micros(now));
                assert!(serial > last);
                assert_eq!(Timing::of(serial), timing);
                last = serial;
            }
        }
    }
}
