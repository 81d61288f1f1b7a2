//! The documented times from which simulated tests derive their bounds.

use std::time::Duration;

use test_support::simulation::ROUND_TRIP;

use crate::common::{fleet::Fleet, simulated::ms};

/// The default `attempt_timeout`.
pub(crate) const ATTEMPT: Duration = ms(1000);

/// How long a lock is reserved for a caller that is not polled (G5).
pub(crate) const HEAD_START: Duration = ms(100);

/// The time that one request takes.
pub(crate) fn round_trip(fleet: &Fleet) -> Duration {
    if fleet.is_in_memory() { Duration::ZERO } else { ROUND_TRIP }
}

/// How long a lease is valid after its request was sent (G1).
pub(crate) fn validity(expire: Duration) -> Duration {
    expire - expire / 100 - ms(2)
}

/// The time that the first call of a script takes. The server replies `NOSCRIPT`, and the manager
/// then sends the source.
pub(crate) fn first_script_call(fleet: &Fleet) -> Duration {
    2 * round_trip(fleet)
}
