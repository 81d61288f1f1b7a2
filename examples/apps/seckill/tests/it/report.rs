//! How the report shows failed buyers and lock counts.

use std::time::Duration;

use cache_lock::{LockKey, LockManager, LockOptions};
use seckill::harness::audit::Audit;
use seckill::harness::buyers::{Outcome, Response};
use seckill::harness::cli::Mode;
use seckill::harness::processes::{LockCounts, Process};
use seckill::harness::report::{ModeReport, Report, Sale};
use seckill::sale::PurchaseError;
use serde_json::{Value, json};

use crate::command::prose;

/// The report of a sale in which every buyer bought, except for `failures`.
fn report(failures: &[(&str, u32)], audit: Audit) -> Report {
    let failed = failures
        .iter()
        .flat_map(|(reason, times)| (0..*times).map(|_| Outcome::Failed((*reason).to_owned())));
    let outcomes = failed.chain(std::iter::repeat(Outcome::Bought));
    let responses: Vec<Response> = (0..100)
        .zip(outcomes)
        .map(|(buyer, outcome)| Response { buyer, wait_us: 1000, outcome })
        .collect();
    let sale =
        Sale { responses, wall: Duration::from_secs(1), commands: None, processes: Vec::new() };
    Report { modes: vec![ModeReport::new(Mode::Lock, 100, false, &sale, audit)] }
}

#[test]
fn the_verdict_counts_unserved_buyers_and_names_the_main_reason() {
    let unserved_summary = report(&[("gone", 3), ("late", 7)], Audit::default());
    let text = unserved_summary.text();
    let verdict = "INCOMPLETE: 10 of 100 buyers in lock were not served (7 of them: late); \
                   an order for every unit sold in lock.";
    assert!(prose(&text).ends_with(verdict), "{text}");
    assert!(text.contains("lock: 7 x late.\nlock: 3 x gone.\n"), "{text}");
    assert!(unserved_summary.is_ok(), "nothing is oversold or lost");

    let damaged = report(&[("gone", 3)], Audit { oversold: 2, ..Audit::default() });
    let text = damaged.text();
    let verdict = "FAILED: lock did not deduct 2 orders, and lost 0 units; 3 of 100 buyers in lock were \
                   not served (gone).";
    assert!(prose(&text).ends_with(verdict), "{text}");
    assert!(!damaged.is_ok());
}

#[test]
fn orders_beyond_the_stock_are_shown_apart_from_those_not_deducted() {
    for (stock, beyond) in [(600, "400"), (6000, "0")] {
        let mut report = report(&[], Audit { sold: 1000, left: stock - 6, oversold: 994, lost: 0 });
        report.modes[0].mode = Mode::Naive;
        let text = report.text();

        assert_eq!(rows(&text, "naive")[0][4..6], [beyond, "994"], "{text}");
        let note =
            format!("of 1000 orders, {beyond} went beyond the stock, and 994 were not deducted");
        assert!(prose(&text).contains(&note), "{text}");
    }
}

#[test]
fn rare_reasons_are_summed_up() {
    let reasons = [("a", 9), ("b", 8), ("c", 7), ("d", 6), ("e", 5), ("f", 2), ("g", 1)];
    let text = report(&reasons, Audit::default()).text();
    assert!(text.contains("lock: 5 x e.\nlock: and 3 others, for 2 more reasons.\n"), "{text}");
    assert!(!text.contains(" x f"), "{text}");
}

/// The full error includes the lock's key and the time waited, so it differs from buyer to buyer.
#[tokio::test]
async fn buyers_with_the_same_error_are_counted_together() {
    let locks = LockManager::in_memory();
    let options = LockOptions::default().timeout(Duration::from_millis(1));
    let mut reasons = Vec::new();
    for item in ["a", "b"] {
        let key = || LockKey::new("seckill").part(item);
        let _held = locks.acquire(key(), &options).await.expect("it is free");
        let error = locks.acquire(key(), &options).await.expect_err("it is held");
        reasons.push(PurchaseError::from(error).reason());
    }
    assert_eq!(reasons, ["no lock: others held it until the timeout"; 2]);
}

/// A sale of 4 units to 8 buyers of two processes, or of one.
fn sale(mode: Mode, locks: &[Option<LockCounts>]) -> Report {
    let responses: Vec<Response> = (0..8)
        .map(|buyer| {
            let outcome = if buyer % 5 < 2 { Outcome::Bought } else { Outcome::SoldOut };
            Response { buyer, wait_us: 1000, outcome }
        })
        .collect();
    let each = 8 / u32::try_from(locks.len()).expect("they are few");
    let processes = (0..)
        .zip(locks)
        .map(|(index, &locks)| Process::new(&(index * each..(index + 1) * each), &responses, locks))
        .collect();
    let sale = Sale { responses, wall: Duration::from_secs(1), commands: Some(6), processes };
    Report { modes: vec![ModeReport::new(mode, 8, false, &sale, Audit::default())] }
}

fn counts(acquired: u64, handed_over: u64) -> Option<LockCounts> {
    Some(LockCounts { acquired, handed_over, ..LockCounts::default() })
}

/// The cells of the rows whose first cell is `first`.
fn rows<'a>(text: &'a str, first: &str) -> Vec<Vec<&'a str>> {
    let cells = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    cells.filter(|cells| cells.first() == Some(&first)).collect()
}

#[test]
fn the_share_of_local_hand_overs_is_that_of_all_processes_together() {
    let report = sale(Mode::Fenced, &[counts(4, 3), counts(4, 1)]);
    let text = report.text();
    let [_, all, first, second] = &rows(&text, "fenced")[..] else { panic!("{text}") };
    assert!(all.ends_with(&["0.75", "50.0%"]), "{text}");
    assert_eq!(first[1..], ["1", "4", "2", "50.0%", "4", "3", "75.0%"], "{text}");
    assert_eq!(second[1..], ["2", "4", "2", "50.0%", "4", "1", "25.0%"], "{text}");
    let json: Value = serde_json::from_str(&report.json().expect("it has numbers")).expect("JSON");
    assert_eq!(json["modes"][0]["local_hand_over_share"], 0.5, "{json}");
    assert_eq!(
        json["modes"][0]["processes"],
        json!([
            { "buyers": 4, "bought": 2, "acquired": 4, "handed_over": 3 },
            { "buyers": 4, "bought": 2, "acquired": 4, "handed_over": 1 },
        ])
    );
}

#[test]
fn a_process_that_died_has_no_lock_counts() {
    let report = sale(Mode::Lock, &[None, counts(5, 4)]);
    let text = report.text();
    let [_, all, dead, alive] = &rows(&text, "lock")[..] else { panic!("{text}") };
    assert_eq!(all.last(), Some(&"80.0%"), "{text}");
    assert_eq!(dead[1..], ["1", "4", "2", "50.0%", "-", "-", "-"], "{text}");
    assert_eq!(alive[1..], ["2", "4", "2", "50.0%", "5", "4", "80.0%"], "{text}");
    let json: Value = serde_json::from_str(&report.json().expect("it has numbers")).expect("JSON");
    let dead = &json["modes"][0]["processes"][0];
    assert_eq!(*dead, json!({ "buyers": 4, "bought": 2, "acquired": null, "handed_over": null }));
}

#[test]
fn there_are_no_shares_of_a_single_process_nor_without_locks() {
    for (mode, locks) in
        [(Mode::Lock, &[counts(8, 6)][..]), (Mode::Atomic, &[counts(0, 0), counts(0, 0)])]
    {
        let report = sale(mode, locks);
        let text = report.text();
        let row = &rows(&text, mode.name())[..];
        assert_eq!(row.len(), 2, "{text}");
        assert_eq!(row[1].last(), Some(&if mode.takes_lock() { "75.0%" } else { "-" }), "{text}");
        let json = report.json().expect("it has numbers");
        assert!(json.contains(r#""processes":null"#), "{json}");
    }
}
