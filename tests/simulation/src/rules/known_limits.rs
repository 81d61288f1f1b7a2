//! Allowances for known faults of the library. Delete each one together with its fault.

use super::Run;
use super::bounds::{ATTEMPT, RETRY};
use crate::history::Call;
use crate::plan::Kind;
use crate::time::{Millis, Span};

/// Silent waiters get their grants one after another, and each stalls the key until the grant has
/// expired and a live waiter retries.
pub(super) fn further_silent_waiters(waiters: usize) -> Millis {
    waiters.saturating_sub(1) as Millis * RETRY
}

/// On a quorum, the vote of a distant process arrives after the yield of a busy one has ended.
pub(super) fn is_distant_visitor(run: &Run<'_>, visitor: usize, busy: usize) -> bool {
    let latencies = &run.setup.latencies;
    run.setup.is_quorum()
        && latencies[visitor].iter().zip(&latencies[busy]).any(|(far, near)| far > near)
}

/// The leader of a single flight keeps that role while it is not polled, even before it has the
/// lock. The other callers of its process wait for it, and may get its error or an old value.
pub(super) fn parked_flight_leaders(run: &Run<'_>, call: &Call) -> Vec<Span> {
    run.calls(call.request.keys[0])
        .filter(|other| {
            other.request.kind.is_flight() && other.request.process == call.request.process
        })
        .filter_map(Call::parked)
        .filter(|parked| parked.overlaps(call.span))
        .collect()
}

/// A recorded flight gives a new attempt to each of its steps after its deadline: the read, the
/// acquisition, the second read and the release.
pub(super) fn further_flight_attempts(kind: Kind) -> Millis {
    if kind == Kind::RecordedFlight { 3 * ATTEMPT } else { 0 }
}

/// A set that is polled too late reports that it has too many keys, instead of `Stalled`.
pub(super) fn is_misreported_stall(call: &Call) -> bool {
    call.request.kind == Kind::Set && call.parked().is_some()
}

/// A manager that has not opened its inbox misses the demand that would end a parked caller's
/// offer. Only the callers in the same queue need no demand.
pub(super) fn may_miss_demand(parked: &Call, waiter: &Call) -> bool {
    parked.queue() != waiter.queue()
}
