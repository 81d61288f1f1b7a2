//! After a signal or a timeout, the lock is held until the command's descendants are gone.

use test_support::{RedisServer, Running, signal};

use crate::{
    common::{
        PROGRAM, assert_lost, exec, try_lock, wait_for_renewals, wait_until_asleep,
        wait_until_ended,
    },
    family::Family,
};

/// A shell that dies of the signal at once, and a worker in a session of its own.
const SHELL_AND_WORKER: &str = "echo \"shell $$\"; setsid $WORKER & exec sleep 600";

/// Checks that the lock outlasts the shell, and is released after the worker. Returns the exit
/// code.
#[track_caller]
fn drain(redis: &RedisServer, family: &Family, command: Running) -> Option<i32> {
    wait_until_ended(&command.wait_for_line("shell "));
    assert_eq!(try_lock(&redis.url()), Some(75));
    let next = family.next_holder(&redis.url());
    family.let_worker_exit();
    assert_eq!(next.finish().code, Some(0));
    command.finish().code
}

#[test]
fn lock_is_held_until_the_worker_has_exited() {
    for on_lost in ["kill", "warn"] {
        for (name, code) in [("TERM", 143), ("INT", 130), ("HUP", 129), ("QUIT", 131)] {
            let (redis, family) = (RedisServer::start(), Family::new());
            let command = family.start(&redis.url(), &["--on-lost", on_lost], SHELL_AND_WORKER);
            command.process.signal(name);
            assert_eq!(command.wait_for_line("worker got "), name);
            assert_eq!(drain(&redis, &family, command), Some(code), "{name}, {on_lost}");
        }
    }
}

#[test]
fn lock_is_held_if_the_shell_handles_the_signal() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let script = "trap 'exit 0' TERM; echo \"shell $$\"; $WORKER & wait";
    let command = family.start(&redis.url(), &[], script);
    command.process.signal("TERM");
    assert_eq!(drain(&redis, &family, command), Some(0));
}

#[test]
fn lock_is_held_if_the_signal_reaches_the_shell_directly() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command = family.start(&redis.url(), &["--grace", "0s"], SHELL_AND_WORKER);
    signal(command.wait_for_line("shell ").parse().expect("a number"), "TERM");
    assert_eq!(drain(&redis, &family, command), Some(143));
}

#[test]
fn lock_is_held_if_the_script_crashes_or_times_out() {
    // ALRM makes timeout(1) act at once. A shell in between turns a signal into an exit code.
    for (wrapper, victim, name, code) in [
        ("exec", "shell ", "KILL", 137),
        ("exec", "shell ", "ABRT", 134),
        ("", "shell ", "KILL", 137),
        ("exec timeout 1h", "wrapper ", "ALRM", 124),
        ("exec timeout --preserve-status 1h", "wrapper ", "ALRM", 143),
        ("timeout -s KILL 1h", "wrapper ", "ALRM", 137),
    ] {
        let redis = RedisServer::start();
        let family = Family::new();
        let job = family.command(&format!("echo \"wrapper $PPID\"; {SHELL_AND_WORKER}"));
        let script = format!("{wrapper} {job}; exit $?");
        let command = exec(&redis.url(), &["job", "--grace", "0s"], &script);
        let _ = command.wait_for_line("ready ");

        // Until timeout(1) has stored its child's process ID, it exits with 143 on ALRM.
        let victim = command.wait_for_line(victim);
        wait_until_asleep(&victim);
        signal(victim.parse().expect("a number"), name);

        assert_eq!(command.wait_for_line("worker got "), "TERM");
        assert_eq!(drain(&redis, &family, command), Some(code), "{wrapper} {name}");
    }
}

#[test]
fn daemon_survives_an_ordinary_failure() {
    let redis = RedisServer::start();
    for code in [1, 128, 141, 255] {
        let family = Family::new();
        let script = format!("setsid $WORKER & exit {code}");
        let command = family.start(&redis.url(), &["--grace", "0s"], &script);

        assert_eq!(command.finish().code, Some(code));
        assert!(!family.is_dead());
    }
}

#[test]
fn slow_worker_gets_one_term_and_no_kill_while_the_lock_is_held() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command =
        family.start(&redis.url(), &["--expire", "2s", "--grace", "0s"], SHELL_AND_WORKER);
    command.process.signal("TERM");
    wait_until_ended(&command.wait_for_line("shell "));
    wait_for_renewals(&redis, 4);
    assert!(!family.is_dead());
    family.let_worker_exit();
    let output = command.finish();
    assert_eq!(output.stdout.matches("worker got TERM").count(), 1, "{}", output.stdout);
    assert!(output.stderr.contains("lock `job` is held until they exit"), "{}", output.stderr);
}

#[test]
fn stopped_worker_is_continued_to_see_the_signal() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command = family.start(&redis.url(), &[], SHELL_AND_WORKER);
    signal(command.wait_for_line("ready ").parse().expect("a number"), "STOP");
    command.process.signal("TERM");
    assert_eq!(drain(&redis, &family, command), Some(143));
}

#[test]
fn background_job_that_ignores_int_gets_term_after_the_grace_period() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let script = "sh -c 'echo \"ready to go\"; while [ -d $DIR ]; do sleep 0.1; done' & wait";
    let command = family.start(&redis.url(), &["--grace", "100ms"], script);
    command.process.signal("INT");
    assert_eq!(command.finish().code, Some(130));
    assert!(family.is_dead());
}

#[test]
fn worker_is_killed_if_the_lock_is_lost_while_it_drains() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command = family.start(&redis.url(), &["--expire", "2s"], SHELL_AND_WORKER);
    command.process.signal("TERM");
    wait_until_ended(&command.wait_for_line("shell "));
    redis.cli(&["DEL", "job"]);
    assert_lost(command);
    assert!(family.is_dead());
}

#[test]
fn full_standard_error_does_not_hide_renewals_from_the_watchdog() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let script = family.with_full_stderr("--expire 2s --grace 0s", SHELL_AND_WORKER);
    let command = Running::start("sh", &["-c", &script, PROGRAM, &redis.url()]);
    let _ = command.wait_for_line("ready ");
    signal(command.wait_for_line("shell ").parse().expect("a number"), "TERM");
    wait_for_renewals(&redis, 4);
    assert!(!family.is_dead());
    family.let_worker_exit();
    assert!(command.finish().stderr.contains("is held until they exit"));
}
