//! `exec` as the first process of a PID namespace, as in a container.

use test_support::{Fault, Proxy, RedisServer, Running, signal, unshare, wait_until};

use crate::{
    common::{PROGRAM, assert_lost, only_child, try_lock},
    family::{ESCAPERS, Family},
};

/// Runs a script under the lock `job`. Returns `None` if the system permits no namespaces.
fn start(redis: &RedisServer, namespace: &[&str], script: &str) -> Option<Running> {
    let unshare = unshare(&[&["--pid", "--kill-child"], namespace].concat())?;
    let exec = [PROGRAM, "exec", "--redis", &redis.url(), "job", "--expire", "2s"];
    let command =
        [&["--default-signal"], &unshare[..], &exec, &["--", "sh", "-c", script]].concat();
    let command = Running::start("env", &command);
    let _ = command.wait_for_line("ready ");
    Some(command)
}

#[test]
fn first_process_holds_the_lock_until_the_worker_has_exited() {
    let (redis, family) = (RedisServer::start(), Family::new());
    let script = family.command("(setsid $WORKER &); exec sleep 600");
    let Some(command) = start(&redis, &["--mount-proc"], &script) else { return };
    signal(only_child(command.process.id()), "TERM");
    let _ = command.wait_for_line("worker got TERM");
    assert_eq!(try_lock(&redis.url()), Some(75));
    family.let_worker_exit();
    assert_eq!(command.finish().code, Some(143));
    assert_eq!(try_lock(&redis.url()), Some(0));
}

#[test]
fn first_process_ends_its_command_with_any_proc() {
    // Without `--mount-proc`, `/proc` has the process IDs of another namespace.
    for namespace in [&["--mount-proc"][..], &[]] {
        let (redis, family) = (RedisServer::start(), Family::new());
        let Some(command) = start(&redis, namespace, &family.command(ESCAPERS)) else { return };
        redis.cli(&["DEL", "job"]);
        assert_lost(command);
    }
}

#[test]
fn term_while_the_first_process_connects_runs_nothing() {
    let Some(unshare) = unshare(&["--pid", "--kill-child", "--mount-proc"]) else { return };
    let redis = RedisServer::start();
    let proxy = Proxy::start(redis.port());
    proxy.set_both(Fault::Hold);

    let url = redis.url_through(proxy.port());
    let exec = [PROGRAM, "exec", "--redis", &url, "job", "-w", "10m", "--", "echo", "ran"];
    let command = Running::start("env", &[&["--default-signal"], &unshare[..], &exec].concat());
    wait_until("it connects", || proxy.accepted() > 0);

    signal(only_child(command.process.id()), "TERM");
    proxy.pass();

    let output = command.finish();
    assert_eq!((output.code, output.stdout.as_str()), (Some(143), ""));
}
