//! Checks the model of readers and permits, and that it finds a counterexample for each broken
//! rule.

use lock_model::shares::{
    BARS_ARE_FOR_THE_LIVING, BrokenRule, PERMITS_ARE_BOUNDED,
    Role::{self, Permit, Reader, Writer},
    SILENCE_STALLS_ONCE, SharesModel, WRITER_IS_ALONE,
};
use stateright::{Checker, HasDiscoveries, Model};

const READERS: &[(Role, u8)] = &[(Reader, 1), (Reader, 2), (Writer, 2)];
const PERMITS: &[(Role, u8)] = &[(Permit, 1), (Permit, 2), (Permit, 2)];

fn model(clients: &[(Role, u8)], ticks: u8, broken: Option<BrokenRule>) -> SharesModel {
    SharesModel { clients: clients.to_vec(), silent: 0, ticks, broken }
}

#[test]
fn writers_run_alone_and_permits_stay_within_their_bound() {
    let mixed = [(Permit, 1), (Permit, 2), (Reader, 2), (Writer, 1)];
    for (clients, ticks) in [(READERS, 3), (PERMITS, 3), (&mixed, 1)] {
        let checked = model(clients, ticks, None).checker().spawn_bfs().join();
        println!("{clients:?}: {} states", checked.unique_state_count());
        checked.assert_properties();
    }
}

#[test]
fn each_broken_rule_has_a_counterexample() {
    let cases = [
        (BrokenRule::ShortShareEndsTheRecord, READERS, WRITER_IS_ALONE),
        (BrokenRule::WriterTakesBarredRecord, READERS, WRITER_IS_ALONE),
        (BrokenRule::LocalReaderGetsFullLease, READERS, WRITER_IS_ALONE),
        (BrokenRule::BarForAnyWriter, READERS, BARS_ARE_FOR_THE_LIVING),
        (BrokenRule::ExtensionRevives, PERMITS, PERMITS_ARE_BOUNDED),
        (BrokenRule::AdmissionIgnoresTheBound, &[(Permit, 1); 4], PERMITS_ARE_BOUNDED),
    ];

    for (rule, clients, property) in cases {
        let checker = model(clients, 3, Some(rule)).checker();
        let checked = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        assert!(checked.discovery(property).is_some(), "{rule:?}");
    }
}

#[test]
fn silent_waiters_stall_the_key_once() {
    let cases = [
        ([Writer, Writer, Writer, Writer], BrokenRule::ExpiredGrantIsIgnored),
        ([Reader, Writer, Writer, Reader], BrokenRule::ExpiredGrantIsIgnored),
        ([Permit, Permit, Permit, Permit], BrokenRule::ExpiredGrantIsIgnored),
        ([Writer, Writer, Reader, Reader], BrokenRule::ExpiredBarIsIgnored),
    ];

    for (roles, rule) in cases {
        let second_stall = |broken| {
            let clients = roles.map(|role| (role, 3));
            let checker = SharesModel { silent: 2, ..model(&clients, 2, broken) }.checker();
            let checked = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
            checked.discovery(SILENCE_STALLS_ONCE).map(|path| path.into_actions())
        };

        assert_eq!(second_stall(None), None, "{roles:?}");
        assert!(second_stall(Some(rule)).is_some(), "{roles:?}");
    }
}
