//! What the tests share: commands under a lock, and the processes that they start.

use std::{fs, mem};

use test_support::{LONG_LEASE, RedisServer, Running, wait_until};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_cache-lock");

/// Runs a script under a lock on the server of this URL. The arguments are the key and the options.
/// Without `--expire`, the lease outlasts the test.
pub(crate) fn exec(url: &str, arguments: &[&str], script: &str) -> Running {
    let command = ["--", "sh", "-c", script];
    // The tests may run under a program that ignores signals, such as nohup.
    let program = ["--default-signal", PROGRAM, "exec", "--redis", url];
    let expire = format!("--expire={}s", LONG_LEASE.as_secs());
    let expire = if arguments.contains(&"--expire") { &[][..] } else { &[&*expire] };
    Running::start("env", &[&program, expire, arguments, &command].concat())
}

/// Runs a command that holds the lock `job` until it gets a signal. It holds the lock when this
/// returns.
pub(crate) fn hold(url: &str, options: &[&str]) -> Running {
    let holder = exec(url, &[&["job"], options].concat(), "echo 'in the section'; exec sleep 600");
    let _ = holder.wait_for_line("in the section");
    holder
}

/// Tries the lock `job`, and returns the exit code.
pub(crate) fn try_lock(url: &str) -> Option<i32> {
    exec(url, &["job", "-n"], "exit 0").finish().code
}

#[track_caller]
pub(crate) fn assert_lost(command: Running) {
    let output = command.finish();
    assert_eq!(output.code, Some(76), "{}", output.stderr);
    // Warnings may precede the error, and a shell may also report that its commands were
    // terminated.
    let error = output.stderr.lines().rfind(|line| line.starts_with("cache-lock: "));
    let error = error.expect("an error");
    assert!(error.starts_with("cache-lock: lock `job` was lost: "), "{error}");
    assert!(error.ends_with("; the command was terminated"), "{error}");
}

/// Waits until the server has extended the lease of `job` `count` times.
pub(crate) fn wait_for_renewals(redis: &RedisServer, count: usize) {
    let left = || redis.cli(&["PTTL", "job"]).parse::<i64>().expect("a number");
    let mut last = left();
    for _ in 0..count {
        wait_until("the lease is renewed", || {
            let before = mem::replace(&mut last, left());
            assert!(last >= 0, "the lock is free");
            last > before
        });
    }
}

pub(crate) fn wait_until_ended(process: &str) {
    wait_until("the process has ended", || has_ended(process));
}

pub(crate) fn has_ended(process: &str) -> bool {
    let stat = stat_of(process);
    // The parent may never reap the process.
    stat.is_empty() || stat.contains(") Z ")
}

pub(crate) fn wait_until_asleep(process: &str) {
    wait_until("the process sleeps", || stat_of(process).contains(") S "));
}

fn stat_of(process: &str) -> String {
    fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default()
}

pub(crate) fn only_child(process: u32) -> u32 {
    let children = fs::read_to_string(format!("/proc/{process}/task/{process}/children"));
    children.expect("the kernel lists children").trim().parse().expect("one child")
}
