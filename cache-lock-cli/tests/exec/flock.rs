//! Command lines from a crontab that has used flock(1).

use test_support::{RedisServer, Running};

use crate::common::{PROGRAM, hold};

fn exec(redis: &RedisServer, shell: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let program = [&format!("SHELL={shell}"), PROGRAM, "exec", "--redis", &redis.url()];
    let output = Running::start("env", &[&program[..], arguments].concat()).finish();
    (output.code, output.stdout)
}

#[test]
fn command_line_runs_in_the_shell() {
    let redis = RedisServer::start();
    let line = "cd / && echo $0 $PWD $CACHE_LOCK_KEY && exit 3";

    for arguments in [
        &["-n", "job", "-c", line][..],
        &["-xn", "job", "--command", line],
        &["--exclusive", "--timeout", "5", "job", "-c", line],
    ] {
        assert_eq!(exec(&redis, "", arguments), (Some(3), "/bin/sh / job\n".to_owned()));
    }

    assert_eq!(exec(&redis, "bash", &["job", "-c", line]).1, "bash / job\n");
    assert_eq!(exec(&redis, "", &["job", "sh", "-c", line]).1, "sh / job\n");
    assert_eq!(exec(&redis, "", &["job", "-c", line, "more"]).0, Some(64));
    assert_eq!(exec(&redis, "", &["job"]).0, Some(64));
}

#[test]
fn last_of_shared_and_exclusive_counts() {
    let redis = RedisServer::start();
    let _reader = hold(&redis.url(), &["-s"]);

    assert_eq!(exec(&redis, "", &["-n", "-x", "-s", "job", "true"]).0, Some(0));
    assert_eq!(exec(&redis, "", &["-n", "-s", "-x", "job", "true"]).0, Some(75));
}

#[test]
fn only_the_wait_takes_a_bare_number() {
    let redis = RedisServer::start();

    for option in ["--expire", "--hold-at-least", "--grace"] {
        assert_eq!(exec(&redis, "", &["-n", option, "30000", "job", "true"]).0, Some(64));
    }
    assert_eq!(exec(&redis, "", &["-w", "5", "--hold-at-least", "0", "job", "true"]).0, Some(0));
}

/// A user may take `-e` for `--expire`, and its value would then be the key.
#[test]
fn short_e_is_refused() {
    let redis = RedisServer::start();
    assert_eq!(exec(&redis, "", &["-e", "30s", "job", "true"]).0, Some(64));
}

#[test]
fn help_says_that_no_kill_follows_a_forwarded_term() {
    let (_, help) = exec(&RedisServer::start(), "", &["--help"]);
    let help = Vec::from_iter(help.split_whitespace()).join(" ");
    assert!(help.contains("No KILL follows a TERM") && help.contains("`timeout -k"), "{help}");
}
