//! A server whose name does not resolve for a while.
//!
//! The test runs in a child process with its own mount namespace, where names are resolved from the
//! test's hosts file. The machine's file is not changed.

use std::{env, fs, process::Command};

use cache_lock::{LockError, LockManager, ReleaseOutcome};
use test_support::{RedisServer, TempDir, unshare};

use crate::common::store::{ONCE, PATIENT, guarded};

/// Runs a program whose name lookups use only the files in a given directory.
const APART: &str = "mount --bind \"$0/hosts\" /etc/hosts \
                     && mount --bind \"$0/nsswitch.conf\" /etc/nsswitch.conf && exec \"$@\"";

#[test]
fn name_that_is_not_known_is_looked_up_again() {
    let Some(unshare) = unshare(&["--mount"]) else { return };
    let server = RedisServer::start();
    let dir = TempDir::new("dns");
    fs::write(dir.join("hosts"), "").expect("it is writable");
    fs::write(dir.join("nsswitch.conf"), "hosts: files\n").expect("it is writable");
    let child = Command::new(unshare[0])
        .args(&unshare[1..])
        .args(["sh", "-c", APART])
        .arg(dir.path())
        .arg(env::current_exe().expect("our own path"))
        .args(["--ignored", "--exact", "servers::dns::child"])
        .env("HOSTS", dir.join("hosts"))
        .env("PORT", server.port().to_string())
        .output()
        .expect("it ran before");
    let stdout = String::from_utf8_lossy(&child.stdout);
    assert!(child.status.success() && stdout.contains("1 passed"), "{stdout}{child:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by the other test as another process"]
async fn child() {
    let var = |name| env::var(name).expect("set by the parent");
    let url = format!("redis://redis.invalid:{}/", var("PORT"));
    let locks = LockManager::builder().connect_lazy(&url).expect("a URL");
    let waiter = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &PATIENT).await }
    });
    for _ in 0..5 {
        let error = guarded(locks.acquire("hall", &ONCE)).await.expect_err("it has no address");
        assert!(matches!(error, LockError::Backend { .. }) && error.is_retryable(), "{error:?}");
    }
    assert!(!waiter.is_finished(), "it looks the name up until its timeout");
    fs::write(var("HOSTS"), "127.0.0.1 redis.invalid\n").expect("it is writable");
    let guard = guarded(waiter).await.expect("no panic").expect("the name is known");
    assert_eq!(guarded(guard.release()).await.ok(), Some(ReleaseOutcome::Released));
}
