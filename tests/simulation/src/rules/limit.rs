//! The rule on `max_waiters`.

use super::Run;
use super::findings::{Findings, Rule};
use crate::history::{Call, Outcome};
use crate::plan::Kind;
use crate::time::Millis;

impl Run<'_> {
    /// A call is refused at once, and only if enough calls of its process wait for one of its keys.
    pub(super) fn check_limit(&self, call: &Call, findings: &mut Findings) {
        let Some(limit) = self.setup.max_waiters else { return };
        if call.outcome != Outcome::OverLimit {
            return;
        }

        let is_waiting = |other: &&Call| {
            other.id != call.id
                && other.request.process == call.request.process
                && is_limited(other)
                && other.span.from <= call.span.to
                && call.span.from <= counts_until(other)
        };
        let limit = limit.max(self.capacity(call.request.kind));
        let is_full = call
            .request
            .keys
            .iter()
            .any(|&key| self.calls(key).filter(is_waiting).count() >= limit);

        // A set may have waited for an earlier key.
        let is_prompt =
            call.span.length() == 0 || call.request.kind == Kind::Set || call.parked().is_some();
        findings
            .check(Rule::Refusal, is_limited(call) && is_full && is_prompt, || format!("{call:?}"));
    }
}

fn is_limited(call: &Call) -> bool {
    let kind = call.request.kind;
    call.request.timeout > 0 && kind != Kind::Read && !kind.is_flight()
}

fn counts_until(call: &Call) -> Millis {
    let deadline = call.span.from + call.request.timeout;

    match (call.request.kind, call.outcome) {
        // A posted call outlasts its caller.
        (Kind::Fleet, Outcome::Dropped) => deadline,
        (Kind::Fleet, _) => deadline.min(call.span.to),
        _ => deadline.min(call.wait().to),
    }
}
