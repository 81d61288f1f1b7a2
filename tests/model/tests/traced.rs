//! Checks that random walks are reproducible, cover the whole model, and violate no property in
//! configurations that are too large for an exhaustive search.

use std::{assert_matches, collections::BTreeSet};

use lock_model::{Action, Broken, Config, ManagerView, PhaseView, Response, Step, Token, trace};

fn large() -> Config {
    Config {
        managers: 3,
        waiters: 12,
        faults: 12,
        cancels: 8,
        renewals: 8,
        yields: 4,
        retains: 4,
        early_tries: 2,
        mixed: true,
        block: 4,
        pace: 4,
        ..Config::default()
    }
}

/// Returns the name of an enum variant.
fn name(variant: impl std::fmt::Debug) -> String {
    format!("{variant:?}").chars().take_while(|letter| letter.is_alphanumeric()).collect()
}

#[test]
fn a_seed_gives_the_same_walk_each_time() {
    let walk = |seed| trace(large(), seed, 300).collect::<Vec<Step>>();
    assert_eq!(walk(1), walk(1));
    assert_ne!(walk(1), walk(2));

    let longest = (1..10).map(|seed| walk(seed).len()).max();
    assert!(longest > Some(100), "only {longest:?} steps");
    assert_eq!(trace(large(), 1, 7).count(), 7);
}

#[test]
fn walks_violate_no_property() {
    for seed in 0..1000 {
        let mut walk = trace(Config { unfenced: seed % 2 == 0, ..large() }, seed, 500);
        while let Some(step) = walk.next() {
            assert_eq!(walk.violated(), [""; 0], "with seed {seed}, after {step:?}");
        }
    }
}

#[test]
fn a_walk_reports_violated_properties() {
    let broken = Config { broken: Some(Broken::DeleteWithoutCompare), ..large() };
    let violates = |seed| {
        let mut walk = trace(broken.clone(), seed, 500);
        while walk.next().is_some() {
            if !walk.violated().is_empty() {
                return true;
            }
        }
        false
    };

    assert!((0..200).any(violates));
}

#[test]
fn walks_cover_the_actions_responses_and_phases() {
    let configs = [
        large(),
        Config { foreign: true, ..large() },
        Config { push: false, ..large() },
        Config { unfenced: true, ..large() },
        Config { retains: 0, ..large() },
    ];

    let mut actions = BTreeSet::new();
    let mut responses = BTreeSet::new();
    let mut phases = BTreeSet::new();
    let mut foreign = Vec::new();
    for config in configs {
        for seed in 0..300 {
            for step in trace(config.clone(), seed, 500) {
                actions.insert(name(step.action));
                phases.extend(step.after.managers.iter().map(|manager| name(manager.phase)));

                let Some(served) = step.served else { continue };
                responses.insert(name(served.response));
                if let Response::Busy { foreign: true, .. } = served.response {
                    foreign.push(step.after.lock.map(|lock| lock.token));
                }
            }
        }
    }

    assert_eq!(actions, Action::NAMES.map(String::from).into());

    let all = ["Acquired", "Busy", "Free", "Kept", "Lost", "NotHeld", "Released", "Taken"];
    assert_eq!(responses, all.map(String::from).into());

    let all = [
        "Yielded",
        "Requesting",
        "Holding",
        "Idle",
        "Passing",
        "Registered",
        "Releasing",
        "Retaining",
    ];
    assert_eq!(phases, all.map(String::from).into());

    assert!(!foreign.is_empty() && foreign.iter().all(|&lock| lock == Some(Token::FOREIGN)));
}

/// The requests, replies and pushes that a step reports must match the states before and after it.
#[test]
fn a_step_reports_effects_that_match_its_states() {
    for seed in 0..300 {
        let walk = trace(Config { unfenced: seed % 2 == 0, ..large() }, seed, 500);
        let mut before = walk.view();

        for step in walk {
            let context = format!("with seed {seed}: {step:?}");
            if let Some(id) = step.action.manager() {
                let id = usize::from(id);
                assert_messages_match(
                    &step,
                    &before.managers[id],
                    &step.after.managers[id],
                    &context,
                );
            } else {
                assert!(step.sent.is_empty() && step.served.is_none(), "{context}");
            }

            assert_response_matches(&step, &context);
            if let Some(began) = step.began {
                let phase = step.after.managers[usize::from(began.manager)].phase;
                assert_matches!(phase, PhaseView::Holding { .. }, "{context}");
            }

            before = step.after;
        }
    }
}

fn assert_messages_match(step: &Step, then: &ManagerView, now: &ManagerView, context: &str) {
    let requests = |manager: &ManagerView| {
        manager.flights.iter().map(|&(request, _)| request).collect::<Vec<_>>()
    };

    let stay = match step.action {
        Action::Reply(_) => requests(then).split_off(1),
        Action::Cut(..) | Action::Crash(..) => Vec::new(),
        _ => requests(then),
    };
    if !matches!(step.action, Action::Overtake(_)) {
        assert_eq!(requests(now), [stay, step.sent.clone()].concat(), "{context}");
    }

    match step.action {
        Action::Reply(_) => {
            let first = then.flights.first().copied();
            let completed = step.completed.map(|request| (request, true));
            assert_eq!(completed, first, "{context}");
        }
        Action::Push(_, push) => {
            assert_eq!(step.push, Some(then.pushes[push]))
        }
        Action::Reconnect(_) => {
            assert!(step.sent.starts_with(&then.unsent), "{context}")
        }
        _ => {}
    }
}

fn assert_response_matches(step: &Step, context: &str) {
    let Some(served) = &step.served else { return };

    match served.response {
        Response::Acquired { block, others } => {
            if let Some(block) = block {
                assert!(block.left() > 0, "{context}");
                assert_eq!(step.after.fence, Some(block.high), "{context}");
            }
            assert_eq!(others, !step.after.waiting.is_empty(), "{context}");
        }
        Response::Busy { ttl, .. } => {
            assert_eq!(step.after.lock.map(|lock| lock.ttl), Some(ttl), "{context}");
        }
        Response::Free => assert_eq!(step.after.lock, None, "{context}"),
        _ => {}
    }
}
