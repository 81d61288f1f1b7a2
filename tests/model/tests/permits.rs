//! Checks the model of a manager's permits, and that it finds a counterexample for each broken
//! rule.

use lock_model::permits::{
    BOUNDED, BrokenRule, Budget,
    Kind::{self, Listening, Polling},
    NOTHING_IS_LEFT, PermitsModel, RAISED_LIMIT_IS_USED, SECTIONS_HAVE_ENTRIES, WAITERS_ARE_MOVED,
};
use stateright::{Checker, HasDiscoveries, Model};

const NONE: Budget = Budget { ticks: 0, cancels: 0, retries: 0, renewals: 0, yields: 0, faults: 0 };

fn model(managers: &[(Kind, u8)], limits: &[u8], budget: Budget) -> PermitsModel {
    let managers = managers.to_vec();
    let limits = limits.to_vec();
    PermitsModel { managers, limits, expire: 3, budget, broken: None }
}

#[test]
fn permits_stay_bounded_and_none_is_left_behind() {
    let models = [
        model(&[(Listening, 3), (Listening, 2)], &[2], NONE),
        model(&[(Listening, 3), (Listening, 1)], &[2], Budget { cancels: 1, ..NONE }),
        model(&[(Listening, 3), (Polling, 1)], &[2], Budget { retries: 1, yields: 1, ..NONE }),
        model(&[(Listening, 2), (Listening, 1)], &[2], Budget { faults: 1, retries: 1, ..NONE }),
        model(&[(Listening, 3)], &[2], Budget { ticks: 3, renewals: 1, ..NONE }),
        model(&[(Listening, 3), (Listening, 1)], &[1, 2], NONE),
    ];

    for model in models {
        let checked = model.clone().checker().spawn_bfs().join();
        println!("{model:?}: {} states", checked.unique_state_count());
        checked.assert_properties();
    }
}

#[test]
fn each_broken_rule_has_a_counterexample() {
    let timed = Budget { ticks: 1, renewals: 1, ..NONE };
    let two = [(Listening, 3), (Listening, 1)];
    let alone = [(Listening, 3)];

    let cases = [
        (BrokenRule::FurtherTokensIgnoreTheBound, model(&two, &[2], NONE), BOUNDED),
        (BrokenRule::HandOverRestartsTheLease, model(&alone, &[2], timed), SECTIONS_HAVE_ENTRIES),
        (BrokenRule::OneEntryRenewsAll, model(&alone, &[2], timed), SECTIONS_HAVE_ENTRIES),
        (
            BrokenRule::FirstTokenIsTakenBack,
            model(&alone, &[3], Budget { faults: 1, ..NONE }),
            NOTHING_IS_LEFT,
        ),
        (BrokenRule::SurplusIsKept, model(&alone, &[2], NONE), NOTHING_IS_LEFT),
        (BrokenRule::NoRequestAfterRelease, model(&alone, &[1], NONE), WAITERS_ARE_MOVED),
        (BrokenRule::WaitingTokenKeepsItsLimit, model(&two, &[1, 2], NONE), RAISED_LIMIT_IS_USED),
    ];

    for (rule, model, property) in cases {
        let checker = PermitsModel { broken: Some(rule), ..model }.checker();
        let checked = checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        assert!(checked.discovery(property).is_some(), "{rule:?}");
    }
}
