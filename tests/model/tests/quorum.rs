//! Checks the model of a quorum, and that it finds a counterexample for each shortcut.

use lock_model::quorum::{Caller, EXCLUSION, QuorumModel, Shortcut, TOKENS_RISE};
use stateright::{Checker, HasDiscoveries, Model};

const PLAIN: Caller = Caller { expire: 2, extension: 0, block: 0, attempts: 1 };
const FENCED: Caller = Caller { block: 20, ..PLAIN };
const SHORT: Caller = Caller { expire: 1, ..PLAIN };

fn model(callers: [Caller; 2], restarts: u8, ticks: u8) -> QuorumModel {
    QuorumModel { callers, restart_wait: 2, restarts, skew: [0, 0, 5], ticks, shortcut: None }
}

fn cases() -> [(Shortcut, QuorumModel, &'static str); 7] {
    let renewing = [Caller { extension: 2, ..SHORT }, PLAIN];
    [
        (Shortcut::TokenIsKept, model([Caller { attempts: 2, ..PLAIN }; 2], 1, 2), EXCLUSION),
        (Shortcut::EarlyTakeBack, model(renewing, 0, 3), EXCLUSION),
        (Shortcut::VoteSetsExpiry, model(renewing, 1, 3), EXCLUSION),
        (Shortcut::RestartedServerIsRepaired, model(renewing, 2, 3), EXCLUSION),
        (Shortcut::WaitsForOwnLease, model([PLAIN, SHORT], 3, 3), EXCLUSION),
        (Shortcut::ForwardBlocks, model([FENCED; 2], 1, 2), TOKENS_RISE),
        (Shortcut::NoRaise, model([FENCED, Caller { expire: 1, ..FENCED }], 0, 2), TOKENS_RISE),
    ]
}

#[test]
fn holders_exclude_each_other_and_their_tokens_rise() {
    for (_, model, _) in cases() {
        let checked = model.clone().checker().spawn_bfs().join();
        println!("{model:?}: {} states", checked.unique_state_count());
        checked.assert_properties();
    }
}

#[test]
fn each_shortcut_has_a_counterexample() {
    for (shortcut, model, property) in cases() {
        let checker = QuorumModel { shortcut: Some(shortcut), ..model }.checker();
        let checked = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        assert!(checked.discovery(property).is_some(), "{shortcut:?}");
    }
}
