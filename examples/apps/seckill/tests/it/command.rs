//! Runs the command as a user does.

use serde_json::Value;
use test_support::{Output, Running};

/// A fifth of the default sale, for the tests with faults: 120 units of two items.
pub(crate) const SMALL_SALE: [&str; 4] = ["--buyers", "200", "--stock", "60"];

/// Runs `seckill` with `arguments`, ignoring any servers set in the environment.
pub(crate) fn seckill(arguments: &[&str]) -> Output {
    start(arguments).finish()
}

pub(crate) fn start(arguments: &[&str]) -> Running {
    Running::start(env!("CARGO_BIN_EXE_seckill"), arguments)
}

/// The report of a run with `--json`.
#[track_caller]
pub(crate) fn json(output: &Output) -> Value {
    assert_eq!(output.stdout.lines().count(), 1, "one object: {output:?}");
    serde_json::from_str(&output.stdout).expect("it is JSON")
}

/// Checks that nothing was sold twice or lost in the only mode of a run with `--json`, and
/// returns its row.
#[track_caller]
pub(crate) fn sound_row(output: &Output) -> Value {
    assert_eq!(output.code, Some(0), "{output:?}");
    let report = json(output);
    assert_eq!(report["ok"], true, "{output:?}");
    let row = report["modes"][0].clone();
    assert_eq!(row["oversold"], 0, "{output:?}");
    row
}

/// The number under `name`.
#[track_caller]
pub(crate) fn number(row: &Value, name: &str) -> i64 {
    row[name].as_i64().unwrap_or_else(|| panic!("{name} is no integer in {row}"))
}

/// The text in one line, with single spaces.
pub(crate) fn prose(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}
