//! When `exec` ends a command, all its descendants are dead before another holder can start.

use test_support::{Proxy, RedisServer, Running, signal, wait_until};

use crate::{
    common::{PROGRAM, assert_lost, exec, try_lock},
    family::{ESCAPERS, Family},
};

/// KILL has to come from the end of the lease, not from the end of the grace period.
const ENDLESS_GRACE: [&str; 4] = ["--expire", "3s", "--grace", "24h"];

/// The parent of the command.
fn watchdog(command: &Running) -> u32 {
    command.wait_for_line("ready ").parse().expect("a number")
}

#[test]
fn lost_lock_ends_every_descendant() {
    for grace in ["0s", "100ms", "24h"] {
        let (redis, family) = (RedisServer::start(), Family::new());
        let command = family.start(&redis.url(), &["--expire", "2s", "--grace", grace], ESCAPERS);
        redis.cli(&["DEL", "job"]);
        assert_lost(command);
        assert!(family.is_dead(), "{grace}");
    }
}

#[test]
fn descendant_outside_the_group_gets_term_before_kill() {
    for script in ["exec timeout 600 $WORKER", "setsid $WORKER & wait", "exec setsid $WORKER"] {
        let (redis, family) = (RedisServer::start(), Family::new());
        family.let_worker_exit();
        let command = family.start(&redis.url(), &["--expire", "3s"], script);
        redis.cli(&["DEL", "job"]);
        let _ = command.wait_for_line("worker got TERM");
        assert_lost(command);
    }
}

#[test]
fn descendants_are_dead_before_the_next_holder_when_exec_is_killed() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command = family.start(&redis.url(), &ENDLESS_GRACE, ESCAPERS);
    let next = family.next_holder(&redis.url());
    command.process.signal("KILL");
    assert_eq!(next.finish().code, Some(0));
}

#[test]
fn descendants_are_dead_before_the_next_holder_when_exec_is_frozen() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let command = family.start(&redis.url(), &ENDLESS_GRACE, ESCAPERS);
    let next = family.next_holder(&redis.url());
    command.process.signal("STOP");
    assert_eq!(next.finish().code, Some(0));
    command.process.signal("CONT");
    assert_lost(command);
}

#[test]
fn descendants_get_term_and_are_dead_before_the_next_holder_when_the_server_is_silent() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let proxy = Proxy::start(redis.port());
    let url = redis.url_through(proxy.port());
    let command = family.start(&url, &ENDLESS_GRACE, "setsid $WORKER & wait");
    let next = family.next_holder(&redis.url());
    proxy.swallow();
    assert_eq!(next.finish().code, Some(0));
    let _ = command.wait_for_line("worker got TERM");
    assert_lost(command);
}

#[test]
fn descendants_are_dead_before_the_next_holder_when_the_watchdog_is_killed() {
    for on_lost in ["kill", "warn"] {
        let (redis, family) = (RedisServer::start(), Family::new());
        let command = family.start(&redis.url(), &["--on-lost", on_lost], ESCAPERS);
        let (next, watchdog) = (family.next_holder(&redis.url()), watchdog(&command));
        assert_ne!(watchdog, command.process.id());
        signal(watchdog, "KILL");
        assert_eq!(next.finish().code, Some(0), "{on_lost}");
        let output = command.finish();
        assert_eq!(output.code, Some(137), "{on_lost}");
        assert!(output.stderr.contains("the watchdog process was killed"), "{}", output.stderr);
    }
}

#[test]
fn children_from_before_the_command_survive_the_death_of_the_watchdog() {
    let (redis, earlier) = (RedisServer::start(), Family::new());
    let child = earlier.command("while [ -d $DIR ]; do sleep 0.1; done");
    let script = format!("{child} & exec \"$0\" exec --redis \"$1\" job -- sh -c 'kill -KILL 0'");
    let output = Running::start("sh", &["-c", &script, PROGRAM, &redis.url()]).finish();
    assert_eq!(output.code, Some(137), "{}", output.stderr);
    wait_until("the child holds its file lock", || !earlier.is_dead());
}

#[test]
fn watchdog_outlasts_signals_to_the_group() {
    let redis = RedisServer::start();
    let script = "trap '' ALRM TTIN 35; kill -ALRM 0; kill -TTIN 0; kill -35 0; exit 4";
    let command = exec(&redis.url(), &["job"], script);
    assert_eq!(command.finish().code, Some(4));
}

#[test]
fn stop_of_the_whole_group_does_not_stop_the_watchdog() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let script = format!("LAST_STEP='kill -STOP 0'{ESCAPERS}");
    let command = family.start(&redis.url(), &["--expire", "2s"], &script);
    redis.cli(&["DEL", "job"]);
    assert_lost(command);
    assert!(family.is_dead());
}

#[test]
fn daemon_survives_a_normal_exit() {
    // Scripts use `kill 0` to end their other background jobs.
    for end in ["exit 0", "trap '' TERM; kill 0"] {
        let (redis, family) = (RedisServer::start(), Family::new());
        let script = format!(
            "setsid sh -c 'touch $DIR/on; while [ -d $DIR ]; do sleep 0.1; done' &
             until [ -e $DIR/on ]; do sleep 0.01; done; echo 'ready to go'; {end}"
        );
        let command = family.start(&redis.url(), &["--grace", "0s"], &script);
        assert_eq!(command.finish().code, Some(0), "{end}");
        assert_eq!(try_lock(&redis.url()), Some(0), "{end}");
        assert!(!family.is_dead(), "{end}");
    }
}

#[test]
fn command_survives_exec_with_on_lost_warn() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let options = ["--expire", "1s", "--grace", "0s", "--on-lost", "warn"];
    let command = family.start(&redis.url(), &options, "exec $WORKER");
    command.process.signal("KILL");
    assert_eq!(family.next_holder(&redis.url()).finish().code, Some(1));
    assert!(!command.finish().stdout.contains("worker got"));
}
