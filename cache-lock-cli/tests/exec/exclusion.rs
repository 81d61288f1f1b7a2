//! One command at a time, on all machines.

use test_support::{RedisServer, TempDir, wait_until};

use crate::common::{exec, hold, try_lock};

#[test]
fn commands_with_one_key_take_turns() {
    let (redis, dir) = (RedisServer::start(), TempDir::new("turns"));
    // `mkdir` fails if another command is between it and `rmdir`.
    let section = dir.join("section").display().to_string();
    let script = format!("mkdir {section} && sleep 0.05 && rmdir {section}");
    let commands: Vec<_> = (0..8).map(|_| exec(&redis.url(), &["job"], &script)).collect();
    for command in commands {
        let output = command.finish();
        assert_eq!(output.code, Some(0), "{}", output.stderr);
    }
}

#[test]
fn taken_lock_has_an_exit_code() {
    let redis = RedisServer::start();
    let _holder = hold(&redis.url(), &[]);
    let code_and_error = |options: &[&str]| {
        let output = exec(&redis.url(), &[&["job"], options].concat(), "echo ran").finish();
        assert_eq!(output.stdout, "");
        (output.code, output.stderr)
    };
    assert_eq!(code_and_error(&["-n"]), (Some(75), String::new()));
    assert_eq!(code_and_error(&["-n", "-E", "7"]), (Some(7), String::new()));
    let (code, error) = code_and_error(&["-w", "50ms"]);
    assert_eq!(code, Some(75));
    assert!(error.starts_with("cache-lock: lock `job` is held by "), "{error}");
    let (code, error) = code_and_error(&["-w", "50ms", "-E", "7", "--json"]);
    assert_eq!(code, Some(7));
    assert!(error.starts_with("{\"error\":\"lock `job` is held by "), "{error}");
    assert!(error.ends_with("\"exit_code\":7}\n"), "{error}");
}

#[test]
fn data_without_an_expiry_is_an_error_and_no_taken_lock() {
    let redis = RedisServer::start();
    redis.cli(&["SET", "text", "other data"]);
    redis.cli(&["HSET", "hash", "other", "data"]);

    for key in ["text", "hash"] {
        for options in [
            &["-n"][..],
            &["-n", "-E", "0"],
            &["-w", "50ms", "-E", "0"],
            &["-n", "--no-token"],
            &["-n", "--fair"],
            &["-n", "--shared"],
            &["-n", "--permits=2"],
        ] {
            let arguments = [&[key, "--json"], options].concat();
            let output = exec(&redis.url(), &arguments, "echo ran").finish();

            assert_eq!((output.code, &*output.stdout), (Some(69), ""), "{arguments:?}: {output:?}");
            assert!(output.stderr.contains(r#"{"error":"#), "{arguments:?}: {output:?}");
        }
    }

    // This is how another library holds a lock.
    redis.cli(&["EXPIRE", "text", "3600"]);
    assert_eq!(exec(&redis.url(), &["text", "-n"], "exit 0").finish().code, Some(75));
}

#[test]
fn lock_is_free_after_the_command() {
    let redis = RedisServer::start();
    for _ in 0..3 {
        assert_eq!(try_lock(&redis.url()), Some(0));
    }
}

#[test]
fn lock_of_a_short_command_can_stay_taken() {
    let redis = RedisServer::start();
    let output = exec(&redis.url(), &["job", "-n", "--hold-at-least", "1h"], "exit 0").finish();
    assert_eq!((output.code, output.stderr.as_str()), (Some(0), ""));
    assert_eq!(try_lock(&redis.url()), Some(75));
}

#[test]
fn command_finds_its_key_and_a_rising_fencing_token() {
    let redis = RedisServer::start();
    let token = || {
        let output =
            exec(&redis.url(), &["job"], "echo $CACHE_LOCK_KEY $CACHE_LOCK_TOKEN").finish();
        let token = output.stdout.strip_prefix("job ").expect("the key").trim_end().parse::<i64>();
        token.expect("a number")
    };
    let first = token();
    assert!(token() > first);
}

#[test]
fn waiter_that_is_ended_leaves_the_lock_alone() {
    let redis = RedisServer::start();
    let holder = hold(&redis.url(), &[]);
    let waiter = exec(&redis.url(), &["job"], "echo ran");
    wait_until("it waits", || !redis.cli(&["KEYS", "*:waiting"]).is_empty());
    waiter.process.signal("TERM");
    let output = waiter.finish();
    assert_eq!((output.code, output.stdout.as_str()), (Some(143), ""));
    assert_eq!(try_lock(&redis.url()), Some(75));
    holder.process.signal("TERM");
    assert_eq!(holder.finish().code, Some(143));
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn shared_commands_exclude_only_exclusive_ones() {
    let redis = RedisServer::start();
    let reader = hold(&redis.url(), &["-s"]);
    let second =
        exec(&redis.url(), &["job", "--shared", "-n"], "echo ${CACHE_LOCK_TOKEN-unset}").finish();
    assert_eq!((second.code, second.stdout.as_str()), (Some(0), "unset\n"), "{}", second.stderr);
    assert_eq!(try_lock(&redis.url()), Some(75));
    reader.process.signal("TERM");
    assert_eq!(reader.finish().code, Some(143));
    let _writer = hold(&redis.url(), &["-n"]);
    assert_eq!(exec(&redis.url(), &["job", "-sn"], "exit 0").finish().code, Some(75));
}

#[test]
fn permits_limit_the_commands() {
    let redis = RedisServer::start();
    let code = |options: &[&str]| {
        exec(&redis.url(), &[&["job", "-n"], options].concat(), "exit 0").finish().code
    };
    let _first = hold(&redis.url(), &["--permits", "2"]);
    assert_eq!(code(&["--permits", "2"]), Some(0));
    let _second = hold(&redis.url(), &["--permits", "2", "-n"]);
    assert_eq!(code(&["--permits", "2"]), Some(75));
    for wrong in
        [&["--permits", "0"][..], &["--permits", "2", "-s"], &["-s", "--hold-at-least", "1h"]]
    {
        assert_eq!(code(wrong), Some(64), "{wrong:?}");
    }
}

#[test]
fn error_names_the_label_of_the_holder() {
    let redis = RedisServer::start();
    let _holder = hold(&redis.url(), &["--label", "deploy v1.2", "--namespace", "ops"]);
    let output =
        exec(&redis.url(), &["job", "-w", "50ms", "--namespace", "ops"], "exit 0").finish();
    assert!(
        output.stderr.contains("lock `job` is held by")
            && output.stderr.contains(" (deploy v1.2);"),
        "{output:?}"
    );
    assert_eq!(try_lock(&redis.url()), Some(0), "it is another lock without the namespace");
    assert_eq!(
        exec(&redis.url(), &["job", "--label", "\u{1b}[2J"], "exit 0").finish().code,
        Some(64)
    );
}
