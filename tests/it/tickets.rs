//! Locks that move to another process with a ticket.

mod adoption;
mod faults;
mod take_back;

use std::time::Duration;

/// The default `attempt_timeout`.
const ATTEMPT: Duration = Duration::from_secs(1);
