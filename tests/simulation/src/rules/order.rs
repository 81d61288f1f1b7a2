//! The rules on the order in which a process serves its own callers.

use super::Run;
use super::bounds::{DEPARTURE_MEMORY, ROUNDING};
use super::findings::{Findings, Rule};
use crate::history::{Call, Outcome};
use crate::plan::Kind;
use crate::time::Span;

impl Run<'_> {
    pub(super) fn check_order(&self, findings: &mut Findings) {
        for call in &self.history.calls {
            let has_queue_of_its_own = matches!(call.request.kind, Kind::Fenced | Kind::Unfenced);
            if has_queue_of_its_own && call.parked().is_none() {
                check_refusal_time(call, findings);
                self.check_arrival_order(call, findings);
            }
        }

        if self.setup.is_overloaded {
            self.check_overload(findings);
        }
    }

    /// While no call is dropped, no later call of the process is served first.
    fn check_arrival_order(&self, call: &Call, findings: &mut Findings) {
        let Some(admitted) = call.admitted else { return };
        let process = call.request.process;
        let local = || self.calls(call.request.keys[0]).filter(|it| it.request.process == process);

        // The departure of a call whose body finishes counts at the end of that body.
        let recent = Span::new(call.span.from.saturating_sub(DEPARTURE_MEMORY), admitted);
        let disturbs = |other: &Call| {
            let is_unusual = other.outcome == Outcome::Dropped || other.parked().is_some();
            is_unusual && other.span.extended(other.request.hold).overlaps(recent)
        };
        if local().any(disturbs)
            || !self.is_healthy(process, call.wait())
            || self.is_forced(call.wait())
        {
            return;
        }

        for later in local().filter(|later| later.id > call.id && later.span.from < admitted) {
            if later.request.kind == call.request.kind {
                let is_in_order = later.admitted.is_none_or(|served| served >= admitted);
                findings.check(Rule::Order, is_in_order, || format!("{later:?} overtook {call:?}"));
            }
        }
    }

    /// Once the first delays have ended, most of the key's time goes to calls that succeed.
    fn check_overload(&self, findings: &mut Findings) {
        let steady = Span::new(6000, 10_000);

        let served = self.history.calls.iter().filter(|call| call.outcome == Outcome::Done);
        let served = served.filter(|call| steady.overlaps(Span::at(call.span.to)));
        let busy: u64 = served.map(|call| call.request.hold).sum();

        let is_enough = busy * 4 >= steady.length() * 3;
        findings.check(Rule::Overload, is_enough, || format!("{busy} ms of {steady:?} were used"));
    }
}

/// A waiter that is passed over still waits for all of its `timeout`.
fn check_refusal_time(call: &Call, findings: &mut Findings) {
    if call.outcome == Outcome::Contended {
        let has_waited = call.span.length() + ROUNDING >= call.request.timeout;
        findings.check(Rule::Order, has_waited, || format!("{call:?} was refused early"));
    }
}
