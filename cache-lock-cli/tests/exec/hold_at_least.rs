//! `--hold-at-least` keeps the lock of a job that has ended by itself, but not of a cancelled one.

use test_support::RedisServer;

use crate::common::{exec, hold, only_child, try_lock, wait_until_ended};

const OPTIONS: [&str; 3] = ["job", "-n", "--hold-at-least=1h"];

#[test]
fn job_must_say_how_long_it_waits() {
    let redis = RedisServer::start();
    let run = |more: &[&str]| {
        exec(&redis.url(), &[&["job", "--hold-at-least=1h"], more].concat(), "echo ran").finish()
    };

    let refused = run(&[]);
    assert_eq!((refused.code, &*refused.stdout), (Some(64), ""));
    assert!(refused.stderr.contains("add -n"), "{refused:?}");

    assert_eq!(run(&["-w", "1m"]).stdout, "ran\n");
    assert_eq!(run(&["-n"]).code, Some(75));
}

#[test]
fn cancelled_job_is_freed() {
    let redis = RedisServer::start();

    for (signal, code) in [("TERM", 143), ("INT", 130), ("HUP", 129)] {
        let command = hold(&redis.url(), &OPTIONS[1..]);
        command.process.signal(signal);

        let output = command.finish();
        assert_eq!((output.code, &*output.stderr), (Some(code), ""));
        assert_eq!(try_lock(&redis.url()), Some(0), "{signal}");
    }
}

#[test]
fn job_that_handles_the_signal_is_freed_unless_it_succeeds() {
    for (code, next) in [(1, 0), (0, 75)] {
        let redis = RedisServer::start();
        let script =
            format!("trap 'exit {code}' TERM; echo 'ready now'; while :; do sleep 0.05; done");
        let command = exec(&redis.url(), &OPTIONS, &script);
        let _ = command.wait_for_line("ready");
        command.process.signal("TERM");

        assert_eq!(command.finish().code, Some(code));
        assert_eq!(try_lock(&redis.url()), Some(next));
    }
}

/// By default, systemd signals all processes of a service.
#[test]
fn job_that_dies_before_exec_handles_its_own_signal_is_freed() {
    let redis = RedisServer::start();
    let command = exec(&redis.url(), &OPTIONS, "echo \"process $$\"; exec sleep 600");
    let process = command.wait_for_line("process ").parse().expect("a number");
    let watchdog = only_child(command.process.id());

    test_support::freeze(command.process.id());
    command.process.signal("TERM");
    test_support::signal(process, "TERM");
    wait_until_ended(&watchdog.to_string());
    command.process.signal("CONT");

    assert_eq!(command.finish().code, Some(143));
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn job_whose_watchdog_is_killed_is_freed() {
    let redis = RedisServer::start();
    let command = hold(&redis.url(), &OPTIONS[1..]);
    test_support::signal(only_child(command.process.id()), "KILL");

    assert_eq!(command.finish().code, Some(137));
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn job_that_fails_by_itself_stays_held() {
    for (script, code) in [("exit 7", 7), ("kill $$", 143)] {
        let redis = RedisServer::start();

        assert_eq!(exec(&redis.url(), &OPTIONS, script).finish().code, Some(code));
        assert_eq!(try_lock(&redis.url()), Some(75), "{script}");
    }
}
