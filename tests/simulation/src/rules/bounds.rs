//! The times that the guarantees and the protocol promise.

use super::Run;
use crate::time::Millis;

/// The default `attempt_timeout`.
pub(super) const ATTEMPT: Millis = 1000;
/// A waiter retries at least once a second, plus jitter.
pub(super) const RETRY: Millis = 1070;
/// How long a grant reserves the lock.
pub(super) const GRANT: Millis = 500;
/// How long a waiting writer keeps readers out after its last request.
pub(super) const BAR: Millis = 1400;
/// How long an offer reserves the lock, and how long a manager trusts its last reply.
pub(super) const HEAD_START: Millis = 100;
/// How long a lock stays held after its body was cut off.
pub(super) const LOCK_DELAY: Millis = 1000;
/// How much longer the callers of that body's process wait, so that another process has its turn.
pub(super) const YIELD_AFTER_DELAY: Millis = 100;
/// How long a dropped call affects the order of the waiters.
pub(super) const DEPARTURE_MEMORY: Millis = 10_000;
/// The longest pause between two polls.
pub(super) const POLL: Millis = 64;
/// How long a quorum's round waits for a server that hangs.
pub(super) const HUNG_SERVER: Millis = 150;
/// How long a link of a cluster waits for the seeds when it reconnects.
pub(super) const URL_CHECK: Millis = 250;
/// When the members of a fleet group give up on a silent leader.
pub(super) const SILENT_LEADER: Millis = 5200;
/// When they give up on a server that they cannot reach.
pub(super) const UNREACHABLE: Millis = 20_200 + ATTEMPT;
/// After a fault, one attempt may still fail, and another replaces the connection.
pub(super) const RECOVERY: Millis = 2 * ATTEMPT;
/// The longest pause before a failed release is repeated.
pub(super) const RELEASE_PAUSE: Millis = 4000;
/// The round trips of a first confirmation by a replica, which opens a connection.
pub(super) const CONFIRMATION: Millis = 5;
/// Tokio rounds each timer up to a millisecond.
pub(super) const ROUNDING: Millis = 2;

impl Run<'_> {
    /// The longest time that a lock needs to reach the next caller, who may have to open its inbox
    /// and load scripts first.
    pub(super) fn hand_off(&self) -> Millis {
        let round_trips = (0..self.setup.processes()).map(|process| self.setup.round_trip(process));
        let round_trip = round_trips.max().unwrap_or(0);

        // The votes of a quorum may be split several times.
        let count = if self.setup.is_quorum() { 16 } else { 8 };
        let count = count + if self.setup.has_replicas { CONFIRMATION } else { 0 };
        count * round_trip + POLL + ROUNDING
    }
}
