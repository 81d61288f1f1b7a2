//! The ranges of the options' durations. The checks are `const`, so that they serve both a call's
//! options and the constants that an attribute names.
//!
//! A macro crate cannot call this one, so its `duration.rs` repeats the limits for literals.

use std::time::Duration;

/// The shortest lease. A shorter one would not outlive a round trip to a busy server, and a higher
/// limit would make every crash block its key for longer.
pub(crate) const MIN_EXPIRE: Duration = Duration::from_millis(100);
/// The longest lease. A longer one would have to be removed by hand after a crash, and a lower
/// limit would refuse long jobs without renewal.
pub const MAX_EXPIRE: Duration = Duration::from_hours(24);

/// The longest time for which a lease is retained. If a demand is lost, others wait for all of it.
/// With a lower limit, callers that come less often could reuse no lock.
const MAX_RETAIN: Duration = Duration::from_secs(1);

/// The rule that a duration violates. It has two wordings, since a panic at compile time cannot
/// format its message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Violation {
    /// For an error that has already named the option and its value.
    pub(crate) limit: &'static str,
    /// For a compile error.
    pub(crate) message: &'static str,
}

macro_rules! violation {
    ($option:literal, $rule:literal) => {
        Some(Violation {
            limit: concat!("it ", $rule),
            message: concat!("`", $option, "` ", $rule),
        })
    };
}

pub(crate) const fn expire(expire: Duration) -> Option<Violation> {
    if expire.as_nanos() < MIN_EXPIRE.as_nanos() {
        violation!("expire", "must be at least 100ms so that the lock outlives a Redis round trip")
    } else if expire.as_nanos() > MAX_EXPIRE.as_nanos() {
        violation!("expire", "must be at most 24h, since a crashed holder blocks the key that long")
    } else {
        None
    }
}

pub(crate) const fn max_hold(max_hold: Duration, expire: Duration) -> Option<Violation> {
    if max_hold.as_nanos() < MIN_EXPIRE.as_nanos() {
        violation!("max_hold", "must be at least `expire`, which is 100ms or more")
    } else if max_hold.as_nanos() < expire.as_nanos() {
        violation!("max_hold", "must be at least `expire`")
    } else {
        None
    }
}

pub(crate) const fn retain(retain: Duration, expire: Duration) -> Option<Violation> {
    if retain.as_nanos() > MAX_RETAIN.as_nanos() {
        violation!("retain", "must be at most 1s, since other processes may have to wait that long")
    } else if retain.as_nanos() > expire.as_nanos() / 2 {
        violation!("retain", "must be at most half of `expire`, which `max_hold` may shorten")
    } else {
        None
    }
}

pub(crate) const fn hold_at_least(hold_at_least: Duration) -> Option<Violation> {
    if hold_at_least.as_nanos() > MAX_EXPIRE.as_nanos() {
        violation!(
            "hold_at_least",
            "must be at most 24h, since only `force_release` frees the lock sooner"
        )
    } else {
        None
    }
}
