//! Reports a test that this machine cannot run.

use std::env;
use std::fs::File;
use std::io::{Write as _, stderr};
use std::thread;

const ALLOWED_IN_CI: &str = include_str!("../../../.ci/allowed-skips.txt");

/// Reports that the current test is skipped, on standard error and in the summary of
/// `scripts/test.sh`.
///
/// # Panics
/// When the variable `CI` is set and `.ci/allowed-skips.txt` lacks the reason, and when the report
/// cannot be written.
pub fn leave_out(reason: &str) {
    let is_ci = env::var_os("CI").is_some_and(|value| !value.is_empty());
    assert!(
        !is_ci || ALLOWED_IN_CI.lines().any(|allowed| allowed == reason),
        "CI must not skip this test ({reason}); install what it needs, or add the reason to .ci/allowed-skips.txt"
    );
    let line = format!("{} ({reason})\n", thread::current().name().unwrap_or("a test"));
    // This bypasses `eprintln!`, whose output libtest hides if the test passes.
    write!(stderr(), "left out: {line}").expect("standard error is writable");
    if let Some(list) = env::var_os("LEFT_OUT_TESTS") {
        let mut list = File::options().append(true).open(list).expect("the script has created it");
        list.write_all(line.as_bytes()).expect("the list is writable");
    }
}
