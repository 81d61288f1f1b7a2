mod fleet;
mod topology;

use super::{liveness::LATENESS, *};
use crate::{
    clock::millis,
    history::{Landed, Loss, LostUpdate, Refused, Span},
    key::{Group, Key},
    schedule::{Fault, Schedule},
    wire::{Abandoned, Begun, CombinedCall, Escape, Kind, Mishandling, Value},
};

const KEY: Key = Key { group: Group::Hot, number: 0 };
const EXPIRE: u64 = millis(1_000);

/// A section of a process with a token, in milliseconds.
fn section(process: u16, token: i64, begin: u64, end: u64) -> Section {
    Section {
        process,
        incarnation: 0,
        begun: Begun {
            kind: Kind::Guard,
            key: KEY,
            token: Some(token),
            called: millis(begin) - 1,
            begin: millis(begin),
            bound: 0,
            expire: EXPIRE,
            valid_until: millis(begin) + EXPIRE,
            kept_until: 0,
            is_renewed: false,
        },
        end: Some(millis(end)),
        lost: false,
        closed: true,
    }
}

fn history(sections: Vec<Section>) -> History {
    History { sections, ended: millis(60_000), ..History::default() }
}

fn schedule() -> Schedule {
    let work = r#"{ "processes": 2, "callers": 1, "foreigners": 1, "hot": 1, "slow": 1, "many": 1, "long": 1, "flights": 1 }"#;
    let work = serde_json::from_str(work).expect("it is valid");
    Schedule { seed: 0, store: String::new(), length: 0, work, beside: None, faults: Vec::new() }
}

fn status(history: &History, rule: Rule) -> Status {
    let run =
        Run { schedule: &schedule(), in_process: false, changes_topology: true, is_complete: true };
    let found = coverage(history, run).into_iter().find(|coverage| coverage.rule == rule);
    found.expect("every rule is listed").status
}

fn loss(from: u64, until: u64) -> Loss {
    Loss { from: millis(from), until: millis(until) }
}

fn rules(history: &History) -> Vec<Rule> {
    check(history).into_iter().map(|violation| violation.rule).collect()
}

#[test]
fn sections_one_after_the_other_break_no_rule() {
    let history = history(vec![section(0, 1, 100, 200), section(1, 2, 200, 300)]);
    assert_eq!(rules(&history), []);
}

#[test]
fn two_sections_at_once_are_found() {
    let mut history = history(vec![section(0, 1, 100, 300), section(1, 2, 299, 400)]);
    assert_eq!(rules(&history), [Rule::Overlap]);

    // The overlap is also found during the run, once both sections have ended.
    assert_eq!(check_since(&history, 0).len(), 1);

    history.sections[0].closed = false;
    assert_eq!(check_since(&history, 0), []);
}

#[test]
fn killed_section_lasts_until_its_validity_ends() {
    let mut killed = section(0, 1, 100, 200);
    killed.end = None;
    let after = |begin| history(vec![killed.clone(), section(1, 2, begin, begin + 1)]);

    assert_eq!(rules(&after(1_099)), [Rule::Overlap]);
    assert_eq!(rules(&after(1_100)), []);
}

#[test]
fn late_section_is_no_overlap() {
    // The first section keeps running after its lease has expired.
    let sections = vec![section(0, 1, 100, 5_000), section(1, 2, 1_101, 1_200)];
    assert_eq!(rules(&history(sections)), []);
}

#[test]
fn inner_body_that_runs_after_the_release_is_found() {
    for finishes in [false, true] {
        let escape = Escape { key: KEY, at: millis(100), finishes, ran_late: false };
        let mut history = History { escapes: vec![escape], ..history(vec![]) };
        assert_eq!(rules(&history), []);
        assert_eq!(status(&history, Rule::EscapedBodyRan), Status::Checked);

        history.escapes.push(Escape { ran_late: true, ..escape });
        assert_eq!(rules(&history), [Rule::EscapedBodyRan]);
        assert_eq!(check_since(&history, 0).len(), 1);
    }
}

#[test]
fn mishandled_item_of_a_group_is_found() {
    for mishandling in [Mishandling::WrongResults, Mishandling::RefusedButProcessed] {
        let call = CombinedCall { key: KEY, at: millis(100), mishandling: None };
        let mut history = History { combined: vec![call], ..history(vec![]) };
        assert_eq!(rules(&history), []);
        assert_eq!(status(&history, Rule::ItemMishandled), Status::Checked);

        history.combined.push(CombinedCall { mishandling: Some(mishandling), ..call });
        assert_eq!(rules(&history), [Rule::ItemMishandled]);
    }
}

#[test]
fn lock_that_is_taken_too_early_is_found() {
    let mut history = history(vec![section(0, 1, 100, 200), section(1, 2, 249, 300)]);
    history.sections[0].begun.kept_until = millis(250);
    assert_eq!(rules(&history), [Rule::KeptLockTaken]);

    history.sections[0].lost = true;
    assert_eq!(rules(&history), []);
}

#[test]
fn section_of_a_foreign_locker_excludes_too() {
    let mut foreign = section(4, 0, 150, 160);
    foreign.begun.token = None;
    assert_eq!(rules(&history(vec![section(0, 1, 100, 200), foreign])), [Rule::Overlap]);
}

#[test]
fn lost_data_excuse_an_overlap_for_a_lease_and_no_longer() {
    let mut renewed = section(0, 1, 100, 4_000);
    renewed.begun.valid_until = millis(4_000);
    let with_loss = |begin, end| History {
        losses: vec![loss(500, 600)],
        ..history(vec![renewed.clone(), section(1, 2, begin, end)])
    };

    assert_eq!(rules(&with_loss(700, 1_600)), []);
    // The old lease is still renewed.
    assert_eq!(rules(&with_loss(700, 1_601)), [Rule::Overlap]);
    assert_eq!(rules(&with_loss(2_000, 2_100)), [Rule::Overlap]);
    assert_eq!(rules(&with_loss(499, 499 + 100)), [Rule::Overlap]);
}

#[test]
fn token_that_falls_is_found() {
    let sections = vec![section(0, 2, 100, 200), section(1, 1, 300, 400)];
    assert_eq!(rules(&history(sections.clone())), [Rule::TokenFell]);

    // For one lease length, a holder from before the loss may be the later one to begin.
    let lossy = |from| History { losses: vec![loss(from, from)], ..history(sections.clone()) };
    assert_eq!(rules(&lossy(250)), []);
    assert_eq!(rules(&lossy(350)), [Rule::TokenFell]);
}

#[test]
fn token_that_falls_after_lost_data_is_excused_by_the_clock_alone() {
    // The second section begins at 10 s on the wall clock, which may be set back by 3 s.
    let after_loss = |token_ms: i64, lost| History {
        losses: vec![loss(lost, lost)],
        ..history(vec![
            section(0, token_ms * 1_000, 200, 240),
            section(1, token_ms * 1_000 - 1, 10_000, 10_001),
        ])
    };

    assert_eq!(rules(&after_loss(6_999, 250)), [Rule::TokenFell]);
    assert_eq!(rules(&after_loss(7_001, 250)), []);
    assert_eq!(rules(&after_loss(7_001, 150)), [Rule::TokenFell], "before both");
}

#[test]
fn token_that_is_given_out_twice_is_found() {
    let sections = vec![section(0, 1, 100, 200), section(1, 1, 300, 400)];
    assert_eq!(rules(&history(sections)), [Rule::TokenTwice]);
}

#[test]
fn lost_updates_are_found() {
    let overlapping = vec![section(0, 1, 100, 300), section(1, 2, 200, 400)];
    let update = |fenced| LostUpdate { fenced, writer: 0, overwritten: 1, at: millis(300) };
    let of = |fenced, losses| History {
        lost_updates: vec![update(fenced)],
        losses,
        ..history(overlapping.clone())
    };

    assert_eq!(rules(&of(false, vec![])), [Rule::Overlap, Rule::UnfencedUpdateLost]);
    assert_eq!(rules(&of(false, vec![loss(150, 150)])), []);
    // The fence holds whatever the store has lost.
    assert_eq!(rules(&of(true, vec![loss(150, 150)])), [Rule::FencedUpdateLost]);

    let mut renewed = of(false, vec![loss(150, 150)]);
    renewed.sections[1].end = Some(millis(5_000));
    renewed.sections[1].begun.valid_until = millis(5_500);
    renewed.lost_updates[0] =
        LostUpdate { fenced: false, writer: 1, overwritten: 0, at: millis(5_000) };
    assert_eq!(rules(&renewed), []);
}

#[test]
fn caller_that_returns_late_is_found_unless_its_process_did_not_run() {
    let refused = Refused {
        process: 3,
        key: KEY,
        called: millis(100),
        bound: millis(200),
        returned: millis(201) + LATENESS,
        reason: "no response".to_owned(),
    };
    let mut late = History { refused: vec![refused], ..history(vec![]) };
    assert_eq!(rules(&late), [Rule::CallerLate]);

    late.lags.insert(3, vec![(millis(150), millis(152))]);
    assert_eq!(rules(&late), []);

    late.refused[0].returned += millis(10);
    assert_eq!(rules(&late), [Rule::CallerLate]);
}

#[test]
fn late_grant_is_a_late_return_too() {
    let mut granted = section(0, 1, 5_000, 5_001);
    granted.begun.called = millis(100);
    granted.begun.bound = millis(200);

    assert_eq!(rules(&history(vec![granted])), [Rule::CallerLate]);
}

#[test]
fn invalidated_value_is_found() {
    let key = Key { group: Group::Flight, number: 1 };
    let value = Value { key, process: 0, incarnation: 0, section: 7, computed: 5, ttl: 100 };
    let rules_of = |called, invalidated| {
        let mut history = history(vec![]);
        history.landed = vec![Landed { process: 1, key, called, value }];
        history.invalidations =
            vec![crate::wire::Invalidation { key, called: invalidated, returned: 10 }];
        rules(&history)
    };

    assert_eq!(rules_of(11, 6), [Rule::InvalidatedValue]);
    assert_eq!(rules_of(9, 6), [], "the call began before the invalidation returned");
    assert_eq!(rules_of(11, 4), [], "the computation may have begun after it");
}

#[test]
fn what_is_left_and_what_does_not_end_is_found() {
    let left = vec!["hot:0 has a token".to_owned()];
    let stuck = vec!["process 1 does not exit".to_owned()];
    assert_eq!(rules(&History { left, stuck, ..history(vec![]) }), [Rule::Left, Rule::Stuck]);
}

#[test]
fn record_of_an_abandoned_ticket_is_found() {
    let key = Key { group: Group::Long, number: 7 };
    let abandoned = vec![Abandoned { key, process: 1, called: millis(50_000) }];
    let mut history = History { abandoned, ..history(vec![]) };
    assert_eq!(rules(&history), []);

    history.left = vec!["long:7 has a token".to_owned(), "long:70 has a token".to_owned()];
    assert_eq!(rules(&history), [Rule::TicketLeft, Rule::Left]);
    assert_eq!(status(&history, Rule::TicketLeft), Status::Checked);

    // The record would be excused, gone with the data, or expired.
    let at = millis(51_000);
    let mut killed = history.clone();
    killed.faults.push(Span { fault: Fault::Kill { process: 1 }, from: at, until: at });
    let mut lost = history.clone();
    lost.losses.push(loss(51_000, 51_000));
    let mut expired = history.clone();
    expired.ended = millis(110_000);

    for history in [killed, lost, expired] {
        assert_eq!(status(&history, Rule::TicketLeft), Status::NotChecked);
    }
}

#[test]
fn throughput_that_stays_away_is_found() {
    let rate = |from: u64, until: u64, pause: usize| {
        (from..until).step_by(pause).map(|begin| section(0, 1, begin, begin + 1))
    };
    let span = Span { fault: Fault::Spin, from: millis(2_500), until: millis(5_000) };
    let with = |pause| History {
        faults: vec![span.clone()],
        ..history(rate(1_000, 2_000, 10).chain(rate(6_000, 9_000, pause)).collect())
    };

    assert_eq!(check_recovery(&with(90), 1), []);

    let found = check_recovery(&with(200), 1);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].rule, Rule::NoRecovery);

    // Process 1 has begun nothing.
    assert_eq!(check_recovery(&with(90), 2).len(), 1);
}

#[test]
fn commit_that_hardly_gets_a_hot_lock_is_starved() {
    let schedule = Schedule { beside: Some("8110087e".to_owned()), ..schedule() };
    let is_starved = |sections: [usize; 3]| {
        let of = |(process, count)| vec![section(process, 1, 1, 2); count];
        check_shares(&history((0..).zip(sections).flat_map(of).collect()), &schedule).is_some()
    };

    assert!(!is_starved([100, 10, 0]));
    assert!(is_starved([100, 1, 0]) && is_starved([0, 0, 0]));
    assert!(is_starved([1, 100, 100]), "the third process is a foreign locker");
}

#[test]
fn run_without_sections_checks_only_that_processes_end() {
    for rule in Rule::ALL {
        let expected = match rule {
            Rule::Stuck => Status::Checked,
            Rule::Starved => Status::NotApplicable,
            _ => Status::NotChecked,
        };
        assert_eq!(status(&history(vec![]), rule), expected, "{rule:?}");
    }
}

#[test]
fn only_a_waiter_that_nothing_excuses_is_a_sample() {
    let statuses =
        |history: &History| [Rule::Overlap, Rule::KeptLockTaken].map(|rule| status(history, rule));

    let mut history = history(vec![section(0, 1, 100, 200), section(1, 2, 300, 400)]);
    history.sections[0].begun.kept_until = millis(250);
    assert_eq!(statuses(&history), [Status::NotChecked; 2]);

    history.sections[1].begun.called = millis(150);
    assert_eq!(statuses(&history), [Status::Checked; 2]);

    history.faults.push(Span { fault: Fault::RestartEmpty, from: millis(50), until: millis(60) });
    history.losses.push(loss(50, 60));
    assert_eq!(statuses(&history), [Status::NotChecked; 2]);
}

#[test]
fn refusal_of_a_free_lock_needs_a_fault() {
    let refused = Refused {
        process: 1,
        key: KEY,
        called: millis(800),
        returned: millis(1_000),
        bound: 0,
        reason: "contended".to_owned(),
    };
    let mut history = History { refused: vec![refused], ..history(vec![]) };
    assert_eq!(rules(&history), [], "a hot key may be held");

    history.refused[0].key.group = Group::Wide;
    assert_eq!(rules(&history), [Rule::RefusedFreeLock]);

    history.faults.push(Span { fault: Fault::Spin, from: 0, until: 1 });
    assert_eq!(rules(&history), []);
}

#[test]
fn renewed_lease_is_lost_only_with_a_reason() {
    let mut history = history(vec![Section { lost: true, ..section(0, 1, 100, 1_200) }]);
    assert_eq!(rules(&history), []);

    history.sections[0].begun.is_renewed = true;
    assert_eq!(rules(&history), [Rule::LeaseLost]);

    history.lags.insert(0, vec![(millis(400), millis(1_100))]);
    assert_eq!(rules(&history), []);
}
