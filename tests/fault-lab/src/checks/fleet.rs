//! The rules about the items of fleet groups. No fault excuses a violation, not even a loss of
//! data.

use std::collections::HashMap;

use super::rule::{Rule, Violation};
use crate::{
    history::History,
    wire::{Ending, FleetCall, FleetGroup, Id, Receipt},
};

pub(super) fn check_fleet_items(history: &History, found: &mut Vec<Violation>) {
    let groups = check_groups(history, found);
    check_calls(history, &groups, found);
}

/// Checks that no item has run twice. Returns the last group that has run each item.
fn check_groups<'a>(
    history: &'a History,
    found: &mut Vec<Violation>,
) -> HashMap<Id, &'a FleetGroup> {
    let mut groups: HashMap<Id, &FleetGroup> = HashMap::new();
    for group in &history.fleet_groups {
        for item in &group.items {
            if let Some(other) = groups.insert(*item, group) {
                let FleetGroup { key, at, .. } = *group;
                let text =
                    format!("{key}: item {item} ran in groups {} and {}", other.id, group.id);
                found.push(Violation { rule: Rule::ItemRanTwice, at, text, key: Some(key) });
            }
        }
    }

    groups
}

fn check_calls(history: &History, groups: &HashMap<Id, &FleetGroup>, found: &mut Vec<Violation>) {
    for FleetCall { key, items, returned, ending, .. } in &history.fleet_calls {
        let runs = items.iter().filter_map(|item| Some((*item, *groups.get(item)?)));
        let (rule, text) = match ending {
            Ending::Refused { .. } => {
                let Some((item, group)) = runs.clone().next() else { continue };
                let text = format!("item {item} of a refused call ran in group {}", group.id);
                (Rule::RefusedItemRan, text)
            }
            Ending::Results(receipts) => {
                let runs = runs.filter(|(_, group)| group.key == *key);
                let expected = runs.map(|(item, group)| Receipt { item, group: group.id });
                if receipts.len() == items.len() && expected.eq(receipts.iter().copied()) {
                    continue;
                }
                (Rule::WrongFleetResults, format!("a call with {items:?} got {receipts:?}"))
            }
            Ending::Failed(_) => continue,
        };

        let text = format!("{key}: {text}");
        found.push(Violation { rule, at: *returned, text, key: Some(*key) });
    }
}

/// Counts the groups that have run an item of another process than their leader's.
pub(crate) fn spanning_groups(history: &History) -> usize {
    let spans =
        |group: &&FleetGroup| group.items.iter().any(|item| item.process != group.id.process);
    history.fleet_groups.iter().filter(spans).count()
}

/// Counts the calls that have got their results from another process.
pub(crate) fn remote_results(history: &History) -> usize {
    let is_remote = |receipt: &Receipt| receipt.item.process != receipt.group.process;
    let endings = history.fleet_calls.iter().map(|call| &call.ending);
    endings
        .filter(|ending| matches!(ending, Ending::Results(all) if all.iter().any(is_remote)))
        .count()
}
