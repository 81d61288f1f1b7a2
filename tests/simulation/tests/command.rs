//! The command's output and arguments.

use std::process::{Command, Output};

use test_support::{leave_out, simulation::IS_SUPPORTED};

fn run(arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
    command.args(arguments.split(' ')).output().expect("the command starts")
}

fn report(arguments: &str) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the report is text")
}

#[test]
fn output_depends_only_on_seeds() {
    if !IS_SUPPORTED {
        return leave_out("simulated time needs Linux");
    }

    let first = report("--seeds 0..6 --threads 1");
    assert_eq!(first, report("--seeds 0..6 --threads 3"));
    assert!(first.lines().last().is_some_and(|line| line.starts_with("history ")), "{first}");
}

#[test]
fn replay_shows_requests_of_same_history() {
    if !IS_SUPPORTED {
        return leave_out("simulated time needs Linux");
    }

    let replay = report("--replay 1");
    assert!(replay.contains("EVALSHA"), "{replay}");
    assert_eq!(replay, report("--replay 1"));

    assert!(replay.ends_with(&report("--seeds 1..2")));
    assert_ne!(replay.lines().last(), report("--seeds 2..3").lines().last());
}

#[test]
fn bad_arguments_are_explained() {
    for (arguments, explanation) in [
        ("--seeds 7", "such as 0..1000"),
        ("--seeds a..b", "`a` is not a seed"),
        ("--seeds 5..5", "the range is empty"),
        ("--threads 0", "1..=256"),
        ("--seeds 0..2 --replay 1", "cannot be used with"),
        ("--seed 1", "--costs"),
        ("--rule turns", "there is no such rule"),
    ] {
        let output = run(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(explanation), "{output:?}");
    }
}
