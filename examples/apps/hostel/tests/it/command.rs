//! Runs the command as a user does.

use serde_json::Value;
use test_support::{Output, Running};
use tokio::sync::Mutex;

/// Held by each test that runs `hostel` on the shared MongoDB. A race keeps dozens of the server's
/// threads busy. Beside several races, a small machine can take a minute to create a collection.
pub(crate) static MONGODB: Mutex<()> = Mutex::const_new(());

/// Starts `hostel` with `arguments`, ignoring any servers set in the environment.
pub(crate) fn start(arguments: &[&str]) -> Running {
    Running::start(env!("CARGO_BIN_EXE_hostel"), arguments)
}

/// Runs `hostel` with `arguments`, ignoring any servers set in the environment.
pub(crate) fn hostel(arguments: &[&str]) -> Output {
    start(arguments).finish()
}

/// Asserts that all runs with `--json` passed their audit, and returns their reports.
#[track_caller]
pub(crate) fn sound_reports(output: &Output) -> Vec<Value> {
    assert_eq!(output.code, Some(0), "{output:?}");
    let report = |line| {
        let report: Value = serde_json::from_str(line).expect("it is JSON");
        let audit = &report["audit"];
        assert_eq!(audit["violations"], Value::Array(Vec::new()), "{output:?}");
        assert_eq!(audit["captured"], audit["price"], "{output:?}");
        report
    };
    output.stdout.lines().map(report).collect()
}

/// The number under `name`.
#[track_caller]
pub(crate) fn number(value: &Value, name: &str) -> i64 {
    value[name].as_i64().unwrap_or_else(|| panic!("{name} is no integer in {value}"))
}

#[test]
fn everything_goes_well_without_chaos() {
    let output = hostel(&["--students", "100", "--rooms", "5", "--capacity", "18", "--json"]);
    let report = sound_reports(&output).remove(0);
    assert_eq!(number(&report, "visits"), 100);
    let audit = &report["audit"];
    assert_eq!((number(audit, "rooms"), number(audit, "beds")), (5, 90), "{report}");
    assert!(number(audit, "taken") > 60, "{report}");
    for (label, _) in report["calls"].as_object().expect("it is one") {
        assert!(["cancelled", "moved", "reserved", "room full"].contains(&&**label), "{report}");
    }
    for settled in ["recovered_before", "recovered_meanwhile", "recovered_after"] {
        let settled = &report[settled];
        assert_eq!((number(settled, "captured"), number(settled, "refunded")), (0, 0), "{report}");
    }
}

#[test]
fn chaos_runs_in_a_row_hold_inside_one_process() {
    let chaos = ["--students", "150", "--rooms", "6", "--chaos", "0.6", "--runs", "20", "--json"];
    let reports = sound_reports(&hostel(&chaos));
    assert_eq!(reports.len(), 20);
    for (report, seed) in reports.iter().zip(1..) {
        assert_eq!(number(report, "seed"), seed);
        for label in ["dropped half way", "payment declined", "payment timed out", "room full"] {
            assert!(number(&report["calls"], label) > 0, "{label}: {report}");
        }
        assert!(number(&report["calls"], "student missing") > 0, "{report}");
    }
    let roomy =
        ["--students", "150", "--rooms", "6", "--capacity", "40", "--chaos", "0.6", "--json"];
    let report = sound_reports(&hostel(&roomy)).remove(0);
    assert!(number(&report["calls"], "moved") > 0, "{report}");
    let after = |report: &Value| number(&report["recovered_after"], "refunded");
    assert!(reports.iter().map(after).sum::<i64>() > 0, "there was something to recover");
}

#[test]
fn a_report_reads_well() {
    let output = hostel(&["--students", "40", "--rooms", "2", "--capacity", "3", "--chaos", "0.5"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    for part in [
        "Hostel: 40 students from this process, rooms: 2, beds in each: 3, chaos: 0.5, seed: 1\n",
        "Locks: in memory",
        "Documents: in memory",
        "  room full\n",
        " of 6 taken, ",
        "\nOK: rooms, students, payments and the provider's books agree.\n",
    ] {
        assert!(output.stdout.contains(part), "{part:?} is missing in:\n{}", output.stdout);
    }
    let output = hostel(&["--students", "5", "--rooms", "1", "--runs", "3"]);
    assert!(output.stdout.ends_with("\nOK: 3 runs in a row.\n"), "{output:?}");
    assert_eq!(output.stdout.matches("  ok\n").count(), 3, "{output:?}");
}

#[test]
fn a_hostel_without_beds_is_full() {
    let output = hostel(&["--students", "9", "--rooms", "2", "--capacity", "0", "--json"]);
    let report = sound_reports(&output).remove(0);
    assert_eq!(number(&report["calls"], "room full"), 27, "{report}");
    assert_eq!(number(&report["audit"], "refunded"), 0, "nobody pays for a full room: {report}");
}

#[test]
fn runs_continue_up_to_the_requested_count() {
    let running = start(&["--students", "1", "--runs", &u32::MAX.to_string()]);
    assert!(running.wait_for_line("\n   2  ").ends_with("  ok"));
}
