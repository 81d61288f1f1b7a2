//! The rules on the losses that the managers count.

use super::bounds::RECOVERY;
use super::findings::{Findings, Rule};
use super::{Run, conflict};
use crate::history::{Call, Outcome, Section};
use crate::plan::{Fault, FaultKind, Form, Kind};
use crate::time::Span;

impl Run<'_> {
    pub(super) fn check_losses(&self, findings: &mut Findings) {
        for section in &self.history.sections {
            self.on(section.key).check_reported_loss(section, findings);
        }

        let losses = self.history.losses;

        if self.data_losses().next().is_none() {
            findings.check(Rule::FalseLoss, losses.gone == 0, || format!("{losses:?}"));
        } else if let Some(overlap) = self.overlap_that_must_be_seen() {
            findings.check(Rule::CountedLoss, losses.gone + losses.ended > 0, || {
                format!("no loss was counted for {overlap:?}")
            });
        }
    }

    /// A body that has completed returns `Lost` if its own release finds the record gone, whether or
    /// not it has read its fencing token.
    fn check_reported_loss(&self, section: &Section, findings: &mut Findings) {
        let call = &self.history.calls[section.call];
        let has_returned = section.is_complete && call.outcome != Outcome::Dropped;

        if call.request.form != Form::Guard
            && has_returned
            && self.is_flushed(section)
            && self.awaits_release(call, section)
        {
            let is_lost = call.outcome == Outcome::Lost;
            findings.check(Rule::ReportedLoss, is_lost, || format!("{call:?} ran {section:?}"));
        }
    }

    fn is_flushed(&self, section: &Section) -> bool {
        let node = self.history.nodes.get(&section.key).unwrap_or(&0);
        let removes_record = |fault: &Fault| {
            fault.kind == FaultKind::Flush
                && fault.servers.contains(node)
                && (section.span.from + 1..section.span.to).contains(&fault.span.from)
        };

        !self.setup.is_quorum() && self.faults.iter().any(removes_record)
    }

    /// A call does not wait for a release if its lock may be retained, or goes to a local waiter.
    fn awaits_release(&self, call: &Call, section: &Section) -> bool {
        let may_retain =
            self.setup.default_retain > 0 || self.setup.kinds.contains(&Kind::Retained);
        let has_local_waiter = self.calls(section.key).any(|other| {
            other.id != call.id
                && other.request.process == section.process
                && other.span.from < call.span.to
                && other.wait().overlaps(Span::new(section.span.to, call.span.to))
        });

        !may_retain && !has_local_waiter && self.can_release(section)
    }

    /// Sections that held one lock at the same time, and whose releases could all reach the server.
    fn overlap_that_must_be_seen(&self) -> Option<Vec<&Section>> {
        let sections = &self.history.sections;

        sections.iter().enumerate().find_map(|(position, section)| {
            let is_rival = |other: &&Section| {
                let is_enclosing = section.kind == Kind::Reentrant && other.call == section.call;

                other.key == section.key
                    && other.held().to > section.span.from
                    && conflict(section.kind, other.kind)
                    && !is_enclosing
            };

            let mut holders = Vec::from_iter(sections[..position].iter().filter(is_rival));
            holders.push(section);

            let is_overlap = holders.len() > self.capacity(section.kind);
            let is_seen = is_overlap && holders.iter().all(|holder| self.can_release(holder));
            is_seen.then_some(holders)
        })
    }

    /// Hand-overs may put the release off until the next renewal.
    fn can_release(&self, section: &Section) -> bool {
        let release = Span::new(section.span.to, self.released_at(section))
            .extended(self.setup.lease / 3 + self.hand_off());

        !self.outages().any(|fault| {
            fault.kind != FaultKind::Flush
                && fault.processes.contains(&section.process)
                && fault.span.extended(RECOVERY).overlaps(release)
        })
    }
}
