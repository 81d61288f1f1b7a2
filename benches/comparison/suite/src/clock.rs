//! Clocks that all processes of a machine share.

use std::{fs, time::Duration};

use rustix::time::{ClockId, clock_gettime};

/// Nanoseconds of `CLOCK_MONOTONIC`. Unlike `std::time::Instant`, these times can be compared
/// between processes.
pub(crate) fn now() -> u64 {
    nanoseconds(ClockId::Monotonic)
}

/// The CPU time that all threads of this process have used so far.
pub(crate) fn cpu() -> Duration {
    Duration::from_nanos(nanoseconds(ClockId::ProcessCPUTime))
}

/// The CPU time that all programs of this machine have used so far, or zero without Linux's
/// `/proc`. It includes the time that a hypervisor has given to other machines.
pub(crate) fn machine_cpu() -> Duration {
    const TICK: Duration = Duration::from_millis(10);
    let statistics = fs::read_to_string("/proc/stat").unwrap_or_default();
    let ticks = statistics.split_whitespace().skip(1).take(8).map(|ticks| ticks.parse::<u64>());
    // The fourth and fifth columns are the idle time and the wait for I/O.
    let busy = ticks.enumerate().filter(|(column, _)| !matches!(column, 3 | 4));
    TICK.mul_f64(busy.flat_map(|(_, ticks)| ticks).sum::<u64>() as f64)
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let whole = u64::try_from(time.tv_sec).unwrap_or_default() * 1_000_000_000;
    whole + u64::try_from(time.tv_nsec).unwrap_or_default()
}
