//! Checks the model of fleet groups, and that it finds a counterexample for each shortcut.

use std::collections::BTreeSet;

use lock_model::fleet::{
    AT_MOST_ONCE, CALLS_END, FleetModel, NO_NEEDLESS_FAILURE, OWN_RESULT, REFUSED_NEVER_RUNS,
    Shortcut,
};
use stateright::{Checker, HasDiscoveries, Model};

const NO_FAULT: FleetModel = FleetModel { calls: 2, joins: 1, faults: 0, shortcut: None };
const ONE_FAULT: FleetModel = FleetModel { faults: 1, ..NO_FAULT };
const TWO_JOINS: FleetModel = FleetModel { joins: 2, ..ONE_FAULT };

fn assert_holds(model: FleetModel) {
    let checked = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{model:?}: {} states", checked.unique_state_count());
    checked.assert_properties();
}

#[test]
fn items_run_at_most_once_and_each_call_gets_its_own_outcome() {
    assert_holds(FleetModel { faults: 3, ..NO_FAULT });
    assert_holds(TWO_JOINS);
    assert_holds(FleetModel { calls: 3, ..ONE_FAULT });
    assert_holds(FleetModel { calls: 4, ..NO_FAULT });
}

#[test]
#[ignore = "takes several minutes"]
fn properties_hold_with_more_calls_and_faults() {
    assert_holds(FleetModel { faults: 2, ..TWO_JOINS });
    assert_holds(FleetModel { calls: 3, faults: 2, ..NO_FAULT });
    assert_holds(FleetModel { calls: 4, ..ONE_FAULT });
}

#[test]
fn each_shortcut_has_a_counterexample() {
    let cases = [
        (Shortcut::AnyHolderTakesParcels, ONE_FAULT, AT_MOST_ONCE),
        (Shortcut::MemberWithdraws, ONE_FAULT, REFUSED_NEVER_RUNS),
        (Shortcut::JoinIsResent, ONE_FAULT, REFUSED_NEVER_RUNS),
        (Shortcut::NoReplyMeansReturned, ONE_FAULT, REFUSED_NEVER_RUNS),
        (Shortcut::MissingRecordMeansReturned, ONE_FAULT, REFUSED_NEVER_RUNS),
        (Shortcut::ReusedId, TWO_JOINS, REFUSED_NEVER_RUNS),
        (Shortcut::FailedParcelsAreOmitted, NO_FAULT, REFUSED_NEVER_RUNS),
        (Shortcut::FinishedGroupIsJoined, NO_FAULT, OWN_RESULT),
        (Shortcut::NoEmptyVerdict, ONE_FAULT, NO_NEEDLESS_FAILURE),
        (Shortcut::JoinReopensGroup, ONE_FAULT, NO_NEEDLESS_FAILURE),
        (Shortcut::VerdictIsNotRetried, ONE_FAULT, NO_NEEDLESS_FAILURE),
        (Shortcut::RecordIsNotRestored, ONE_FAULT, NO_NEEDLESS_FAILURE),
        (Shortcut::ShortVerdict, ONE_FAULT, NO_NEEDLESS_FAILURE),
        (Shortcut::ReadNeedsNoWrite, ONE_FAULT, NO_NEEDLESS_FAILURE),
        (Shortcut::MemberNeverGivesUp, ONE_FAULT, CALLS_END),
    ];

    for (shortcut, model, property) in cases {
        // A shortcut may violate other properties first, so the search waits for this one.
        let wanted = HasDiscoveries::AllOf(BTreeSet::from([property]));
        let checker = FleetModel { shortcut: Some(shortcut), ..model }.checker();
        let checked = checker.finish_when(wanted).spawn_bfs().join();
        assert!(checked.discovery(property).is_some(), "{shortcut:?}");
    }
}
