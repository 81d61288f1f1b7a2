//! Servers, networks and callers that fail or are overloaded.

mod bounded_waiting;
mod bursts;
mod connections;
mod isolation;
mod long_outages;
mod lost_replies;
mod outages;
mod pauses;
mod recovery;
mod refused_writes;
mod replicas;
mod script_text;
mod silent_connections;
mod stalls;
mod wakers;

use std::time::Duration;

use crate::common::timing::ATTEMPT;

/// How long a request waits for a connection. It ends before the attempt, so that its error can
/// name the cause.
const CONNECTING: Duration = Duration::from_millis(900);
