//! Histories with changes of the topology.

use super::*;
use crate::{
    history::Stranger,
    wire::{FirstTry, Idler},
};

#[test]
fn write_on_a_stranger_is_found_whatever_else_happened() {
    for is_cluster in [false, true] {
        let with = |connections, writes| History {
            strangers: vec![Stranger { port: 1, is_cluster, started: 0, connections, writes }],
            losses: vec![loss(0, 60_000)],
            ..history(vec![])
        };

        assert_eq!(rules(&with(1, 0)), []);
        assert_eq!(rules(&with(1, 1)), [Rule::RecordOnStranger]);
        assert_eq!(status(&with(1, 0), Rule::RecordOnStranger), Status::Checked);
        assert_eq!(status(&with(0, 0), Rule::RecordOnStranger), Status::NotChecked);
    }
}

#[test]
fn first_try_that_fails_is_found_unless_its_process_did_not_run() {
    let called = millis(1_000);
    let returned = millis(3_000);
    let first_try = FirstTry { process: 1, idler: Idler::Used, called, returned, failure: None };
    let mut history = History { first_tries: vec![first_try], ..history(vec![]) };
    assert_eq!(rules(&history), []);
    assert_eq!(status(&history, Rule::FirstTryFailed), Status::Checked);

    history.first_tries[0].failure = Some("connection refused".to_owned());
    assert_eq!(rules(&history), [Rule::FirstTryFailed]);

    history.lags.insert(0, vec![(called, returned)]);
    history.lags.insert(1, vec![(0, millis(2_000))]);
    assert_eq!(rules(&history), [Rule::FirstTryFailed], "only its own lag during the try counts");

    history.lags.insert(1, vec![(0, millis(2_001))]);
    assert_eq!(rules(&history), []);
    assert_eq!(status(&history, Rule::FirstTryFailed), Status::NotChecked);
}
