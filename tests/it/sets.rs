//! Several locks at once.

mod acquisition;
mod faults;
mod slow_callers;
mod times;

use std::time::Duration;

/// The default `attempt_timeout`.
const ATTEMPT: Duration = Duration::from_secs(1);
