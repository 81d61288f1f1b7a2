//! When a command gets TERM and KILL, so that it is dead by the end of its lease.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// The clock of the library's leases. On Linux it includes the time of a suspend.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The time that a busy machine gets to wake the watchdog and to deliver KILL. With less, the
/// command may outlive its lease. With more, it has less time to end after TERM.
const LONGEST_KILL_MARGIN: Duration = Duration::from_millis(250);

/// The time on a clock that `exec` and the watchdog share. Deadlines are absolute, so a late
/// message cannot extend one.
pub(super) fn now() -> Duration {
    Duration::try_from(clock_gettime(CLOCK)).unwrap_or_default()
}

/// The options that the deadlines depend on.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Timing {
    pub(super) lease: Duration,
    pub(super) grace: Duration,
}

impl Timing {
    /// When the command gets TERM unless the lease is renewed. Renewal begins with two thirds of
    /// the lease left, so a large grace period must not move this time any further forward.
    pub(super) fn term_at(self, lease_end: Duration) -> Duration {
        self.latest_kill(lease_end).saturating_sub(self.grace.min(self.lease / 6))
    }

    /// When the command gets KILL, if it got TERM at `term_sent`.
    pub(super) fn kill_at(self, lease_end: Duration, term_sent: Duration) -> Duration {
        self.latest_kill(lease_end).min(term_sent + self.grace)
    }

    fn latest_kill(self, lease_end: Duration) -> Duration {
        lease_end.saturating_sub((self.lease / 20).min(LONGEST_KILL_MARGIN))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Timing;

    const DAY: u64 = 86_400_000;

    fn timing(lease: u64, grace: u64) -> Timing {
        Timing { lease: Duration::from_millis(lease), grace: Duration::from_millis(grace) }
    }

    #[test]
    fn term_precedes_kill_by_the_grace_period_or_a_sixth_of_the_lease() {
        for (lease, grace, between) in
            [(30_000, 1_000, 1_000), (30_000, DAY, 5_000), (30_000, 0, 0), (120, 5_000, 20)]
        {
            let timing = timing(lease, grace);
            let lease_end = timing.lease;
            let term = timing.term_at(lease_end);
            let kill = timing.kill_at(lease_end, term);
            assert_eq!(kill - term, Duration::from_millis(between), "{timing:?}");
            assert!(kill < lease_end, "{timing:?}");
            assert!(term > lease_end * 3 / 4, "{timing:?}");
        }
    }

    #[test]
    fn early_term_has_the_whole_grace_period_within_the_lease() {
        let lease_end = Duration::from_secs(30);
        let term = Duration::from_secs(1);

        assert_eq!(timing(30_000, 10_000).kill_at(lease_end, term), Duration::from_secs(11));
        assert!(timing(30_000, DAY).kill_at(lease_end, term) < lease_end);
    }
}
