use super::*;
use crate::wire::{Ending, FleetCall, FleetGroup, Id, Receipt};

const ITEM: Id = id(0, 1);
const GROUP: Id = id(1, 1);
const REFUSED: Ending = Ending::Refused { bound: millis(500), had_timeout: true };

const fn id(process: u16, number: u64) -> Id {
    Id { process, incarnation: 0, number }
}

/// A call of process 0 with one item, and the groups that have run that item.
fn call_and_groups(ending: Ending, groups: &[Id]) -> History {
    let called = millis(100);
    let returned = millis(400);
    let group = |&id| FleetGroup { id, key: KEY, at: millis(200), items: vec![ITEM] };

    History {
        fleet_calls: vec![FleetCall { key: KEY, items: vec![ITEM], called, returned, ending }],
        fleet_groups: groups.iter().map(group).collect(),
        ..history(vec![])
    }
}

fn result(item: Id, group: Id) -> Ending {
    Ending::Results(vec![Receipt { item, group }])
}

#[test]
fn failed_call_may_run_once_but_not_twice_even_after_a_data_loss() {
    let failed = |groups| History {
        losses: vec![loss(0, 1_000)],
        ..call_and_groups(Ending::Failed(String::new()), groups)
    };

    assert_eq!(rules(&failed(&[])), []);
    assert_eq!(rules(&failed(&[GROUP])), []);
    assert_eq!(rules(&failed(&[GROUP, id(2, 1)])), [Rule::ItemRanTwice]);
}

#[test]
fn refused_item_runs_neither_before_nor_after_its_refusal() {
    assert_eq!(rules(&call_and_groups(REFUSED, &[])), []);

    let mut history = call_and_groups(REFUSED, &[GROUP]);
    assert_eq!(rules(&history), [Rule::RefusedItemRan]);

    history.fleet_groups[0].at = millis(9_000);
    assert_eq!(rules(&history), [Rule::RefusedItemRan]);
}

#[test]
fn result_comes_from_the_group_that_ran_its_item_under_its_key() {
    let mut history = call_and_groups(result(ITEM, GROUP), &[GROUP]);
    assert_eq!(rules(&history), []);

    history.fleet_groups[0].key.number += 1;
    assert_eq!(rules(&history), [Rule::WrongFleetResults]);

    for wrong in [result(id(0, 2), GROUP), result(ITEM, id(2, 1)), Ending::Results(vec![])] {
        assert_eq!(rules(&call_and_groups(wrong.clone(), &[GROUP])), [Rule::WrongFleetResults]);
        assert_eq!(rules(&call_and_groups(wrong, &[])), [Rule::WrongFleetResults]);
    }
}

#[test]
fn groups_within_one_process_are_no_samples() {
    let own = id(0, 2);
    for rule in [Rule::ItemRanTwice, Rule::WrongFleetResults] {
        let of_group = |group| status(&call_and_groups(result(ITEM, group), &[group]), rule);
        assert_eq!([of_group(own), of_group(GROUP)], [Status::NotChecked, Status::Checked]);
    }
}

#[test]
fn late_refusal_needs_a_fault_or_a_delay_of_any_process() {
    let mut history = call_and_groups(REFUSED, &[]);
    history.fleet_calls[0].returned = millis(600) + LATENESS;
    assert_eq!(rules(&history), [Rule::CallerLate]);

    history.lags.insert(1, vec![(millis(200), millis(400))]);
    assert_eq!(rules(&history), []);

    history.lags.clear();
    history.faults.push(Span { fault: Fault::Cut { process: 1 }, from: 0, until: 1 });
    assert_eq!(rules(&history), []);
}
