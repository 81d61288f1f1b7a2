//! What must hold in every history.

mod availability;
mod coverage;
mod fleet;
mod invalidation;
mod liveness;
mod rule;
mod safety;
mod topology;

use self::{
    availability::{check_leases, check_refusals},
    fleet::check_fleet_items,
    invalidation::check_invalidations,
    liveness::check_callers,
    safety::{check_combined_calls, check_escapes, check_sections, check_updates},
    topology::{check_first_tries, check_strangers},
};
pub(crate) use self::{
    coverage::{Coverage, Run, Status, coverage},
    fleet::{remote_results, spanning_groups},
    liveness::{check_recovery, check_shares, shares},
    rule::{Rule, Violation, describe},
};
use crate::{
    history::{History, Section},
    key::Group,
};

/// Checks the rules about sections, calls and values.
pub(crate) fn check(history: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    let sections: Vec<&Section> = history.sections.iter().collect();

    check_sections(history, &sections, &mut found);
    check_updates(history, &mut found);
    check_escapes(history, &mut found);

    check_callers(history, &mut found);
    check_refusals(history, &mut found);
    check_leases(history, &mut found);

    check_invalidations(history, &mut found);
    check_combined_calls(history, &mut found);
    check_fleet_items(history, &mut found);

    check_first_tries(history, &mut found);
    check_strangers(history, &mut found);
    check_end(history, &mut found);

    found.sort_by_key(|violation| violation.at);
    found
}

/// Checks the sections that began after `since`, while the run is still in progress.
pub(crate) fn check_since(history: &History, since: u64) -> Vec<Violation> {
    // The sections are sorted roughly by start time.
    let sections = history.sections.iter().rev().take_while(|section| section.begin >= since);
    let sections: Vec<_> = sections.filter(|section| section.closed).collect();

    let mut found = Vec::new();
    check_sections(history, &sections, &mut found);
    check_updates(history, &mut found);
    check_escapes(history, &mut found);
    found
}

/// Checks what was left behind when the work had finished.
fn check_end(history: &History, found: &mut Vec<Violation>) {
    let at = history.ended;

    for text in &history.left {
        // The description of a record begins with its key.
        let name = text.split(' ').next().unwrap_or_default();
        let mut keys = history.abandoned.iter().map(|ticket| ticket.key);
        let key = keys.find(|key| key.group == Group::Long && key.to_string() == name);

        let rule = if key.is_some() { Rule::TicketLeft } else { Rule::Left };
        found.push(Violation { rule, at, text: text.clone(), key });
    }

    for text in &history.stuck {
        found.push(Violation { rule: Rule::Stuck, at, text: text.clone(), key: None });
    }
}

#[cfg(test)]
mod tests;
