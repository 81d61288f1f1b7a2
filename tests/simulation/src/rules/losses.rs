//! The rules on the losses that the managers count.

use super::bounds::RECOVERY;
use super::findings::{Findings, Rule};
use super::{Run, conflict};
use crate::history::Section;
use crate::plan::{FaultKind, Kind};
use crate::time::Span;

impl Run<'_> {
    pub(super) fn check_losses(&self, findings: &mut Findings) {
        let losses = self.history.losses;

        if self.data_losses().next().is_none() {
            findings.check(Rule::FalseLoss, losses.gone == 0, || format!("{losses:?}"));
        } else if let Some(overlap) = self.overlap_that_must_be_seen() {
            findings.check(Rule::CountedLoss, losses.gone + losses.ended > 0, || {
                format!("no loss was counted for {overlap:?}")
            });
        }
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
        let release = Span::at(section.span.to).extended(self.setup.lease / 3 + self.hand_off());

        !self.outages().any(|fault| {
            fault.kind != FaultKind::Flush
                && fault.processes.contains(&section.process)
                && fault.span.extended(RECOVERY).overlaps(release)
        })
    }
}
