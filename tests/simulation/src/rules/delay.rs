//! The lock delay: how long it must last, and how long it may.
//!
//! The rules on waiting allow for no more than [`Run::released_at`], so they check that the lock is
//! free afterwards.

use super::Run;
use super::bounds::{LOCK_DELAY, ROUNDING};
use super::findings::{Findings, Rule};
use crate::history::{Call, Section};
use crate::plan::Kind;
use crate::time::{Millis, Span};

/// The whole second after a call's body was cut off, if that delays its release.
pub(super) fn lock_delay(call: &Call) -> Option<Span> {
    let cut_off = call.cut_off.filter(|_| call.request.has_lock_delay())?;
    Some(Span::at(cut_off).extended(LOCK_DELAY))
}

impl Run<'_> {
    pub(super) fn check_lock_delay(
        &self,
        section: &Section,
        earlier: &[&Section],
        findings: &mut Findings,
    ) {
        let Some(dropped) = earlier.last().filter(|last| last.call != section.call) else { return };
        let Some(delay) = self.delay_after(dropped) else { return };

        let at = section.span.from;
        let is_forced = self.is_forced(Span::new(self.earliest_request(dropped), at));
        if is_forced || self.is_unprotected(dropped, at) || self.is_unprotected(section, at) {
            return;
        }

        findings.check(Rule::LockDelay, at >= self.earliest_release(dropped, delay), || {
            format!("{section:?} followed {dropped:?}")
        });
    }

    /// The latest time at which the manager releases a section's lock.
    pub(super) fn released_at(&self, section: &Section) -> Millis {
        let Some(delay) = self.delay_after(section) else { return section.span.to };

        let lease_ends = match section.kind {
            Kind::Unrenewed => section.valid_until,
            _ => delay.to,
        };
        lease_ends.clamp(delay.from, delay.to)
    }

    fn earliest_release(&self, section: &Section, delay: Span) -> Millis {
        // If the request to keep the lock fails, the record still outlasts the lease.
        let without_renewal = section.valid_until.saturating_sub(ROUNDING);

        let requested = self.earliest_request(section);
        let is_kept = section.kind != Kind::Unrenewed
            && self.is_healthy(section.process, Span::new(requested, delay.to));

        if is_kept { delay.to } else { without_renewal.min(delay.to) }
    }

    fn delay_after(&self, section: &Section) -> Option<Span> {
        lock_delay(&self.history.calls[section.call]).filter(|delay| delay.from == section.span.to)
    }
}
