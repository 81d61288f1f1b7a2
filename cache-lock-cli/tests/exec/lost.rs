//! A lock that is lost ends its command, or warns.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use test_support::{Data, Direction, Fault, Proxy, RedisServer, Running, Verdict};

use crate::{
    common::{PROGRAM, assert_lost, exec, has_ended, hold, wait_for_renewals, wait_until_ended},
    family::Family,
};

const SUCCEEDS_AT_USR1: &str =
    "trap 'exit 0' USR1; echo \"process $$\"; while :; do sleep 0.05; done";

#[test]
fn command_ends_when_its_record_is_gone() {
    let redis = RedisServer::start();
    let command = hold(&redis.url(), &["--expire", "1s"]);
    redis.cli(&["DEL", "job"]);
    assert_lost(command);
}

#[test]
fn command_ends_when_the_server_is_dead() {
    let redis = RedisServer::start();
    let command = hold(&redis.url(), &["--expire", "1s"]);
    redis.kill();
    assert_lost(command);
}

#[test]
fn command_ends_when_the_server_has_lost_its_data() {
    let redis = RedisServer::start();
    let command = hold(&redis.url(), &[]);
    redis.restart(Data::Lose);
    assert_lost(command);
}

#[test]
fn command_that_ignores_term_is_killed() {
    let redis = RedisServer::start();
    let script = "trap '' TERM; echo \"process $$\"; while :; do sleep 0.05; done";
    let options = ["job", "--expire", "1s", "--grace", "100ms"];
    let command = exec(&redis.url(), &options, script);
    let process = command.wait_for_line("process ");
    redis.cli(&["DEL", "job"]);
    assert_lost(command);
    wait_until_ended(&process);
}

#[test]
fn command_has_time_to_end_well() {
    let redis = RedisServer::start();
    let script = "trap 'sleep 0.3; echo \"clean up\"; exit 0' TERM; echo 'ready to go'; \
                  while :; do sleep 0.05; done";
    let command = exec(&redis.url(), &["job", "--expire", "6s", "--grace", "1m"], script);
    let _ = command.wait_for_line("ready");
    redis.cli(&["DEL", "job"]);
    let _ = command.wait_for_line("clean");
    assert_lost(command);
}

#[test]
fn no_process_of_the_command_is_left_when_exec_ends() {
    let redis = RedisServer::start();
    // The shell ends at once, and the process that it has started needs a moment.
    let script = "sh -c 'trap \"sleep 0.5; exit\" TERM; echo \"process $$\"; while :; do sleep 0.05; done' & wait";
    let command = exec(&redis.url(), &["job", "--expire", "1s"], script);
    let process = command.wait_for_line("process ");
    redis.cli(&["DEL", "job"]);
    assert_lost(command);
    assert!(has_ended(&process));
}

#[test]
fn warning_leaves_the_command_alone() {
    let redis = RedisServer::start();
    let script = "trap 'exit 5' USR1; echo 'ready to go'; while :; do sleep 0.05; done";
    let options = ["exec", "--redis", &redis.url(), "job", "--expire", "1s", "--on-lost", "warn"];
    let both_outputs = ["-c", "exec \"$0\" \"$@\" 2>&1", PROGRAM];
    let command = [&both_outputs[..], &options, &["--", "sh", "-c", script]].concat();
    let command = Running::start("sh", &command);
    let _ = command.wait_for_line("ready");
    redis.cli(&["DEL", "job"]);
    let _ = command.wait_for_line("; the command keeps running without it");
    command.process.signal("USR1");

    let output = command.finish();
    assert_eq!(output.code, Some(5));
    assert_eq!(output.stdout.matches("was lost").count(), 1, "{output:?}");
}

#[test]
fn command_outlasts_an_outage_in_which_a_renewal_is_lost() {
    let redis = RedisServer::start();
    let proxy = Proxy::start(redis.port());
    let command = hold(&redis.url_through(proxy.port()), &["--expire", "9s", "--grace", "24h"]);
    // The first renewal opens the connection that the outage breaks.
    wait_for_renewals(&redis, 1);

    // The lost reply is that of this renewal or of the next one.
    let connections = proxy.accepted();
    proxy.set(Direction::Replies, Fault::Swallow);
    test_support::wait_until("the connection is replaced", || proxy.accepted() > connections);
    proxy.pass();

    // The last of these renewals is due after the lease from before the outage would have expired.
    wait_for_renewals(&redis, 3);
    command.process.signal("HUP");
    assert_eq!(command.finish().code, Some(129));
}

#[test]
fn no_sigterm_while_renewals_succeed() {
    for grace in ["0s", "24h"] {
        let redis = RedisServer::start();
        let command = hold(&redis.url(), &["--expire", "1s", "--grace", grace]);
        wait_for_renewals(&redis, 6);
        command.process.signal("HUP");
        assert_eq!(command.finish().code, Some(129), "{grace}");
    }
}

#[test]
fn renewal_after_term_does_not_hide_that_the_command_was_ended() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command = family.start(&redis.url(), &["--expire", "3s"], "exec $WORKER");
    redis.stop();
    let _ = command.wait_for_line("worker got TERM");
    redis.cont();
    family.let_worker_exit();
    assert_lost(command);
}

#[test]
fn loss_before_the_first_renewal_is_one_warning() {
    let redis = RedisServer::start();
    let script = format!("redis-cli -p {} DEL job; exit 7", redis.port());

    for option in
        ["--json", "--no-token", "--shared", "--permits=2", "--fair", "--hold-at-least=1h"]
    {
        let output = exec(&redis.url(), &["job", "-w1m", option], &script).finish();

        assert_eq!(output.code, Some(7));
        assert_eq!(output.stderr.lines().count(), 1, "{option}: {output:?}");
        assert!(output.stderr.contains("lock `job` was lost"), "{option}: {output:?}");
        assert_eq!(output.stderr.starts_with(r#"{"warning":"#), option == "--json");
    }
}

#[test]
fn loss_before_the_first_renewal_replaces_a_success() {
    let redis = RedisServer::start();
    let script = format!("redis-cli -p {} DEL job", redis.port());

    for option in
        ["--json", "--no-token", "--shared", "--permits=2", "--fair", "--hold-at-least=1h"]
    {
        let output = exec(&redis.url(), &["job", "-w1m", option], &script).finish();

        assert_eq!(output.code, Some(76), "{option}: {output:?}");
        assert_eq!(output.stderr.lines().count(), 1, "{option}: {output:?}");
        assert!(output.stderr.contains("the command has succeeded"), "{option}: {output:?}");
        assert_eq!(output.stderr.starts_with(r#"{"error":"#), option == "--json");
    }

    let output = exec(&redis.url(), &["job", "--on-lost=warn"], &script).finish();
    assert_eq!(output.code, Some(0), "{output:?}");
    assert_eq!(output.stderr.matches("lock `job` was lost").count(), 1, "{output:?}");
}

/// The command ends within the lease, but nothing shows that the record has lasted until then.
#[test]
fn pause_beyond_the_lease_replaces_a_success() {
    let redis = RedisServer::start();
    let command = exec(&redis.url(), &["job", "--expire", "6s"], SUCCEEDS_AT_USR1);
    let process = command.wait_for_line("process ").parse().expect("a number");

    test_support::freeze(command.process.id());
    test_support::signal(process, "USR1");
    test_support::wait_until("the lease expires", || redis.cli(&["EXISTS", "job"]) == "0");
    command.process.signal("CONT");

    let output = command.finish();
    assert_eq!(output.code, Some(76), "{output:?}");
    assert!(output.stderr.contains("the command has succeeded"), "{output:?}");
}

#[test]
fn release_that_fails_is_no_loss() {
    let redis = RedisServer::start();
    let script = format!("redis-cli -p {} ACL SETUSER default -eval -evalsha", redis.port());

    let output = exec(&redis.url(), &["job"], &script).finish();
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(output.stderr.contains("when its lease expires"), "{output:?}");
}

#[test]
fn release_that_is_repeated_after_a_lost_reply_is_no_loss() {
    let redis = RedisServer::start();
    let proxy = Proxy::start(redis.port());
    let command = exec(&redis.url_through(proxy.port()), &["job"], SUCCEEDS_AT_USR1);
    let process = command.wait_for_line("process ").parse().expect("a number");

    // The server must know the script, or the release would need the reply to its first request.
    assert_eq!(exec(&redis.url(), &["other"], "exit 0").finish().code, Some(0));
    proxy.set(Direction::Replies, Fault::Swallow);
    test_support::signal(process, "USR1");
    test_support::wait_until("the lock is released", || redis.cli(&["EXISTS", "job"]) == "0");
    proxy.pass();

    let output = command.finish();
    assert_eq!(output.code, Some(0), "{output:?}");
    assert!(!output.stderr.contains("was lost"), "{output:?}");
}

#[test]
fn loss_that_a_broken_connection_hides_is_one_warning() {
    let redis = RedisServer::start();
    let resets_next = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&resets_next);
    let proxy = Proxy::with_rule(redis.port(), move |_, _| {
        if switch.swap(false, SeqCst) { Verdict::Close("") } else { Verdict::Pass }
    });

    let command = hold(&redis.url_through(proxy.port()), &[]);
    redis.cli(&["DEL", "job"]);

    // The next request is the release, since the lease is long.
    resets_next.store(true, SeqCst);
    command.process.signal("HUP");

    let output = command.finish();
    assert_eq!(output.code, Some(129));
    assert_eq!(output.stderr.matches("lock `job` may have been lost").count(), 1, "{output:?}");
}

#[test]
fn expiry_after_the_command_has_failed_is_not_reported() {
    let redis = RedisServer::start();
    let command =
        exec(&redis.url(), &["job", "--expire", "6s"], "echo \"process $$\"; exec sleep 600");
    let process = command.wait_for_line("process ").parse().expect("a number");

    test_support::freeze(command.process.id());
    test_support::signal(process, "HUP");
    test_support::wait_until("the lease expires", || redis.cli(&["EXISTS", "job"]) == "0");
    command.process.signal("CONT");

    let output = command.finish();
    assert_eq!((output.code, output.stderr.as_str()), (Some(129), ""));
}
