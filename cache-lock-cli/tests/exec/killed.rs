//! A command does not outlive the process that holds its lock.

use test_support::RedisServer;

use crate::common::{exec, hold, try_lock, wait_until_ended};

/// Prints the IDs of its two processes.
const FAMILY: &str = "sleep 600 & echo \"processes $$ $!\"; wait";

#[test]
fn command_ends_with_all_its_processes_when_exec_is_killed() {
    let redis = RedisServer::start();
    let command = exec(&redis.url(), &["job"], FAMILY);
    let processes = command.wait_for_line("processes ");
    command.process.signal("KILL");
    processes.split(' ').for_each(wait_until_ended);
    // The lock stays held until the lease expires, which covers the command's termination.
    assert_eq!(try_lock(&redis.url()), Some(75));
}

#[test]
fn command_ends_with_its_lease_when_exec_is_frozen() {
    let redis = RedisServer::start();
    let command = exec(&redis.url(), &["job", "--expire", "1s"], FAMILY);
    let processes = command.wait_for_line("processes ");
    command.process.signal("STOP");
    processes.split(' ').for_each(wait_until_ended);
    command.process.signal("CONT");
    let output = command.finish();
    assert_eq!(output.code, Some(76), "{}", output.stderr);
}

#[test]
fn lock_is_free_at_once_when_the_command_is_killed() {
    let redis = RedisServer::start();
    let command = exec(&redis.url(), &["job"], "echo \"process $$\"; exec sleep 600");
    test_support::signal(command.wait_for_line("process ").parse().expect("a number"), "KILL");
    assert_eq!(command.finish().code, Some(137));
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn crashed_holder_frees_the_lock_after_its_lease() {
    let redis = RedisServer::start();
    let holder = hold(&redis.url(), &["--expire", "1s"]);
    holder.process.signal("KILL");
    assert_eq!(exec(&redis.url(), &["job"], "exit 0").finish().code, Some(0));
}

#[test]
fn processes_in_the_background_outlive_the_command() {
    let redis = RedisServer::start();
    let script = "(sleep 0.3; echo 'done it') & exit 0";
    let command = exec(&redis.url(), &["job"], script);
    let _ = command.wait_for_line("done");
    assert_eq!(command.finish().code, Some(0));
}
