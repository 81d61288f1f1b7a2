//! Signals reach the command.

use test_support::{RedisServer, Running, signal, wait_until};

use crate::common::{PROGRAM, exec, hold, only_child, try_lock};

/// The signals whose default action ends a process, except for KILL and PIPE. The shell has no name
/// for STKFLT (16), and 34 to 64 are the real-time signals.
const FATAL: [&str; 24] = [
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "USR1", "SEGV", "USR2", "ALRM",
    "TERM", "16", "XCPU", "XFSZ", "VTALRM", "PROF", "IO", "PWR", "SYS", "35", "50", "64",
];

/// The signals that a process ignores by default.
const HARMLESS: [&str; 2] = ["WINCH", "URG"];

/// A script that reports a signal and exits with 3. Its `sleep` gets the signal too, and must not
/// dump core.
fn trap(signal: &str) -> String {
    let wait = "echo 'ready to go'; while :; do sleep 0.05; done";
    format!("ulimit -c 0; trap 'echo got {signal}; exit 3' {signal}; {wait}")
}

/// Sends each signal to an `exec` of its own, whose command is this prefix and a shell that traps
/// the signal.
fn assert_forwarded(prefix: &[&str], signals: &[&str]) {
    let redis = RedisServer::start();
    for signal in signals {
        let exec = ["--default-signal", PROGRAM, "exec", "--redis", &redis.url(), "job", "--"];
        let command =
            Running::start("env", &[&exec, prefix, &["sh", "-c", &trap(signal)]].concat());
        let _ = command.wait_for_line("ready");
        command.process.signal(signal);
        assert_eq!(command.wait_for_line("got "), *signal);
        assert_eq!(command.finish().code, Some(3), "{signal}");
        assert_eq!(try_lock(&redis.url()), Some(0), "{signal}");
    }
}

#[test]
fn signals_are_forwarded() {
    assert_forwarded(&[], &FATAL);
}

#[test]
fn signals_without_default_action_are_forwarded() {
    assert_forwarded(&[], &HARMLESS);
}

#[test]
fn signals_reach_a_command_in_its_own_process_group() {
    assert_forwarded(&["setsid"], &["USR1", "ALRM", "WINCH", "SEGV", "35"]);
}

/// Servers such as gunicorn use them as commands.
#[test]
fn terminal_signals_are_forwarded_without_a_terminal() {
    let redis = RedisServer::start();
    for name in ["TTIN", "TTOU"] {
        // `sleep` would be stopped, and the shell would wait for it.
        let script = trap(name).replace("sleep 0.05", ":");
        let exec = ["--wait", PROGRAM, "exec", "--redis", &redis.url(), "job", "sh", "-c", &script];
        let command = Running::start("setsid", &exec);
        let _ = command.wait_for_line("ready");
        signal(only_child(command.process.id()), name);
        assert_eq!(command.wait_for_line("got "), name);
        assert_eq!(command.finish().code, Some(3), "{name}");
    }
}

#[test]
fn signal_that_kills_the_command_leaves_no_lock() {
    let redis = RedisServer::start();
    for (signal, code) in [("ALRM", 142), ("FPE", 136), ("SEGV", 139), ("35", 163)] {
        let script = "ulimit -c 0; echo 'ready to go'; exec sleep 600";
        let command = exec(&redis.url(), &["job"], script);
        let _ = command.wait_for_line("ready");
        command.process.signal(signal);
        assert_eq!(command.finish().code, Some(code), "{signal}");
        assert_eq!(try_lock(&redis.url()), Some(0), "{signal}");
    }
}

#[test]
fn only_a_fatal_signal_ends_the_wait_for_the_lock() {
    let redis = RedisServer::start();
    let holder = hold(&redis.url(), &[]);
    let waiter = || {
        let listed = || redis.cli(&["ZCARD", "job:{job}:waiting"]);
        wait_until("the last waiter has left", || listed() == "0");
        let waiter = exec(&redis.url(), &["job"], "echo ran");
        wait_until("it waits", || listed() == "1");
        waiter
    };
    for (signal, code) in [("ALRM", 142), ("ILL", 132), ("35", 163)] {
        let waiter = waiter();
        waiter.process.signal(signal);
        let output = waiter.finish();
        assert_eq!((output.code, output.stdout.as_str()), (Some(code), ""), "{signal}");
    }
    let waiter = waiter();
    HARMLESS.iter().for_each(|signal| waiter.process.signal(signal));
    holder.process.signal("TERM");
    let output = waiter.finish();
    assert_eq!((output.code, output.stdout.as_str()), (Some(0), "ran\n"));
}

#[test]
fn signal_that_ends_the_command_is_in_the_exit_code() {
    let redis = RedisServer::start();
    for (signal, code) in [("INT", 130), ("TERM", 143), ("HUP", 129)] {
        let command = hold(&redis.url(), &[]);
        command.process.signal(signal);
        assert_eq!(command.finish().code, Some(code), "{signal}");
    }
}

#[test]
fn ignored_signal_stays_ignored_as_under_nohup() {
    let redis = RedisServer::start();
    let script = "trap '' HUP; exec \"$0\" exec --redis \"$1\" job -- sh -c \"$2\"";
    let command = "trap 'echo got USR1' USR1; echo 'ready to go'; while :; do sleep 0.05; done";
    let running = Running::start("sh", &["-c", script, PROGRAM, &redis.url(), command]);
    let _ = running.wait_for_line("ready");
    running.process.signal("HUP");
    running.process.signal("USR1");
    let _ = running.wait_for_line("got");
    running.process.signal("TERM");
    assert_eq!(running.finish().code, Some(143));
}
