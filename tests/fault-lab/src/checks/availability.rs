//! The rules about keeping callers out: between faults, each refusal and each lost lease needs a
//! reason.

use super::{
    liveness::lag,
    rule::{Rule, Violation, describe},
};
use crate::history::{History, Refused, Section};

/// The refusals that no fault explains, on the keys that are always free.
pub(super) fn calm_refusals(history: &History) -> impl Iterator<Item = &Refused> {
    history.refused.iter().filter(|Refused { process, key, called, returned, reason, .. }| {
        let lag = || lag(history.lags.get(process).into_iter().flatten(), *called, *returned);
        key.group.is_always_free()
            && reason == "contended"
            && history.is_quiet(*called, *returned)
            && lag() <= (returned - called) / 2
    })
}

pub(super) fn check_refusals(history: &History, found: &mut Vec<Violation>) {
    for Refused { process, key, called, returned, .. } in calm_refusals(history) {
        let text = format!(
            "process {process}: a call for {key} was refused after {} ms",
            (returned - called) / 1_000_000
        );
        found.push(Violation { rule: Rule::RefusedFreeLock, at: *returned, text, key: Some(*key) });
    }
}

/// The sections whose renewals nothing has hindered.
pub(super) fn calm_sections(history: &History) -> impl Iterator<Item = &Section> {
    history.sections.iter().filter(|section| {
        let Some(end) = section.end else { return false };

        let needs_renewal = section.lost || end - section.begin > section.expire / 3;
        // The delays of any process stand for those of the server and the proxies, which report none.
        let lag = || lag(history.lags.values().flatten(), end.saturating_sub(section.expire), end);

        needs_renewal
            && section.is_renewed
            && history.is_quiet(section.called, end)
            && lag() < section.expire / 4
    })
}

pub(super) fn check_leases(history: &History, found: &mut Vec<Violation>) {
    for section in calm_sections(history).filter(|section| section.lost) {
        let text = describe(history, section);
        let at = section.end.unwrap_or_default();
        found.push(Violation { rule: Rule::LeaseLost, at, text, key: Some(section.key) });
    }
}
