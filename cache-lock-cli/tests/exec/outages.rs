//! An outage before, during and after the command.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use test_support::{Fault, Proxy, RedisServer, Running, Verdict, wait_until};

use crate::{
    common::{PROGRAM, exec, hold, wait_for_renewals},
    family::Family,
};

/// A proxy that can turn all connections away.
struct Front {
    proxy: Proxy,
    is_down: Arc<AtomicBool>,
}

impl Front {
    fn of(redis: &RedisServer) -> Self {
        let is_down = Arc::new(AtomicBool::new(false));
        let switch = Arc::clone(&is_down);
        let proxy = Proxy::with_rule(redis.port(), move |_, _| {
            if switch.load(SeqCst) { Verdict::Close("") } else { Verdict::Pass }
        });

        Self { proxy, is_down }
    }

    /// Ends the outage after more connections than one attempt opens.
    fn recover_after_retries(&self) {
        let before = self.proxy.accepted();
        wait_until("it retries", || self.proxy.accepted() >= before + 25);

        self.is_down.store(false, SeqCst);
    }
}

#[test]
fn wait_covers_an_outage_at_the_start() {
    let redis = RedisServer::start();
    let front = Front::of(&redis);
    front.is_down.store(true, SeqCst);

    let url = redis.url_through(front.proxy.port()) + "?pool=8";
    let command = exec(&url, &["job", "-w", "10m"], "exit 7");
    command.wait_for_warning("waiting for the server");
    front.recover_after_retries();

    let output = command.finish();
    assert_eq!(output.code, Some(7), "{output:?}");
    assert_eq!(output.stderr.matches("waiting for the server").count(), 1, "{output:?}");
    assert_eq!(output.stderr.matches("unknown URL parameters").count(), 1, "{output:?}");
}

#[test]
fn evicting_server_that_comes_up_late_is_a_usage_error() {
    let limited = RedisServer::builder().config("maxmemory", "100mb");
    let redis = limited.config("maxmemory-policy", "volatile-lru").start();
    let front = Front::of(&redis);
    front.is_down.store(true, SeqCst);

    let command = exec(&redis.url_through(front.proxy.port()), &["job", "-w", "10m"], "exit 7");
    command.wait_for_warning("waiting for the server");
    front.recover_after_retries();

    let output = command.finish();
    assert!(output.code == Some(64) && output.stderr.contains("--allow-eviction"), "{output:?}");
}

#[test]
fn wait_ends_at_its_limit_or_at_a_permanent_error() {
    let redis = RedisServer::builder().password("word").start();
    let proxy = Proxy::start(redis.port());
    proxy.refuse();

    let wrong_password = redis.url().replace(":word@", ":other@");
    for (url, wait) in [(redis.url_through(proxy.port()), "300ms"), (wrong_password, "1h")] {
        let output = exec(&url, &["job", "-w", wait], "exit 0").finish();
        assert_eq!(output.code, Some(69), "{output:?}");
    }
}

#[test]
fn minimum_hold_survives_an_outage_at_the_end() {
    let redis = RedisServer::start();
    let front = Front::of(&redis);
    let options = ["--expire", "10m", "-w", "10m", "--hold-at-least", "1h"];
    let command = hold(&redis.url_through(front.proxy.port()), &options);

    front.is_down.store(true, SeqCst);
    command.process.signal("USR1");
    front.recover_after_retries();

    let output = command.finish();
    let seconds: i64 = redis.cli(&["TTL", "job"]).parse().expect("a number");
    assert!(seconds > 3000, "{seconds} s are left: {output:?}");
}

#[test]
fn minimum_hold_that_is_not_confirmed_is_reported() {
    let redis = RedisServer::start();
    let command = hold(&redis.url(), &["-n", "--hold-at-least", "1h"]);

    redis.cli(&["ACL", "SETUSER", "default", "-eval", "-evalsha"]);
    command.process.signal("USR1");

    let output = command.finish();
    assert_eq!(output.code, Some(138));
    assert_eq!(output.stderr.matches("is not confirmed").count(), 1, "{output:?}");
}

#[test]
fn warning_into_a_full_pipe_does_not_stop_renewals() {
    let redis = RedisServer::start();
    let proxy = Proxy::start(redis.port());
    let family = Family::new();
    let script = family.with_full_stderr("--expire 12s", "exec $WORKER");
    let command = Running::start("sh", &["-c", &script, PROGRAM, &redis.url_through(proxy.port())]);
    let worker = command.wait_for_line("ready ").parse().expect("a number");

    let connections = proxy.accepted();
    proxy.set_both(Fault::Swallow);
    wait_until("the connection is replaced", || proxy.accepted() > connections);
    proxy.pass();
    wait_for_renewals(&redis, 3);

    test_support::signal(worker, "TERM");
    family.let_worker_exit();
    let stderr = command.finish().stderr;
    let warnings = stderr.trim_start_matches('1');
    assert!(warnings.contains("cache-lock: ") && !warnings.contains("terminated"), "{warnings}");
}
