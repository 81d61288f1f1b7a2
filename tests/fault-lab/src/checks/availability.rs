//! The rules about keeping callers out: between faults, each refusal and each lost lease needs a
//! reason.

use super::{
    liveness::lag,
    rule::{Rule, Violation, describe},
};
use crate::{
    clock::millis,
    history::{History, Refused, Section},
    key::Group,
};

/// A lock is taken a little before its section begins, and is freed a little after its end.
const MARGIN: u64 = millis(200);

/// The refusals that no fault explains, on the keys whose holders are all in the history.
pub(super) fn calm_refusals(history: &History) -> impl Iterator<Item = &Refused> {
    history.refused.iter().filter(|Refused { process, key, called, returned, reason, .. }| {
        let lag = || lag(history.lags.get(process).into_iter().flatten(), *called, *returned);
        key.group.is_steady()
            && reason == "contended"
            && history.is_quiet(*called, *returned)
            && lag() <= (returned - called) / 2
    })
}

pub(super) fn check_refusals(history: &History, found: &mut Vec<Violation>) {
    for Refused { process, key, called, returned, .. } in calm_refusals(history) {
        // From its call on, a section counts as an earlier waiter. One that has ended during a long
        // wait explains nothing.
        let explains = |section: &&Section| {
            section.key == *key
                && section.called <= *returned
                && section.gone_by().max(section.kept_until) + MARGIN >= *returned
        };

        let needed = if key.group == Group::Wide { key.group.permits() } else { 1 };
        let rivals = history.sections.iter().filter(explains).count();
        if rivals < needed {
            let text = format!(
                "process {process}: a call for {key} was refused after {} ms, beside {rivals} holders and waiters",
                (returned - called) / 1_000_000
            );
            found.push(Violation {
                rule: Rule::RefusedFreeLock,
                at: *returned,
                text,
                key: Some(*key),
            });
        }
    }
}

/// The sections whose renewals nothing has hindered.
pub(super) fn calm_sections(history: &History) -> impl Iterator<Item = &Section> {
    history.sections.iter().filter(|section| {
        let Some(end) = section.end else { return false };

        let needs_renewal = section.lost || end - section.begin > section.expire / 3;
        needs_renewal && must_be_renewed(history, section, end.saturating_sub(section.expire), end)
    })
}

/// Whether nothing has hindered the renewals of a section's lease between `from` and `until`.
pub(super) fn must_be_renewed(history: &History, section: &Section, from: u64, until: u64) -> bool {
    // The delays of any process stand for those of the server and the proxies, which report none.
    let lag = || lag(history.lags.values().flatten(), from, until);

    section.is_renewed && history.is_quiet(section.called, until) && lag() < section.expire / 4
}

pub(super) fn check_leases(history: &History, found: &mut Vec<Violation>) {
    for section in calm_sections(history).filter(|section| section.lost) {
        let text = describe(history, section);
        let at = section.end.unwrap_or_default();
        found.push(Violation { rule: Rule::LeaseLost, at, text, key: Some(section.key) });
    }
}
