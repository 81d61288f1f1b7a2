//! G1 in processes that fork: each child is a separate holder.

use std::{future::Future, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockManager, LockOptions};
use test_support::{RedisServer, wait_until};

const OPTIONS: LockOptions =
    LockOptions::new().expire(Duration::from_mins(10)).timeout(Duration::ZERO);

const ACQUIRED: i32 = 10;
const CONTENDED: i32 = 11;
const FORKED: i32 = 12;
const FAILED: i32 = 13;

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(future)
}

/// Acquires the lock and never releases it.
fn acquire(locks: &LockManager) -> i32 {
    code(block_on(locks.acquire("room", &OPTIONS)))
}

/// Converts the result of a call to an exit code. The value is leaked, so that a guard keeps its
/// lock.
fn code<T>(called: Result<T, LockError>) -> i32 {
    match called {
        Ok(value) => {
            std::mem::forget(value);
            ACQUIRED
        }
        Err(LockError::Contended { .. }) => CONTENDED,
        Err(LockError::Backend { source, .. }) if source.kind() == BackendErrorKind::Forked => {
            FORKED
        }
        Err(error) => {
            eprintln!("{error}");
            FAILED
        }
    }
}

/// Runs `body` in a forked child, and returns the child's exit code.
fn in_child(body: impl FnOnce() -> i32) -> i32 {
    // SAFETY: No other thread holds a lock of the allocator or of the standard library, since the
    // only other threads are those of managers, which are idle.
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "fork has failed");
    if child == 0 {
        let code = body();
        // SAFETY: This ends the child at once, without dropping values that belong to the parent.
        unsafe { libc::_exit(code) }
    }
    let mut status = 0;
    wait_until("the child has ended", || {
        // SAFETY: `status` outlives the call, and `child` is a child of this process.
        unsafe { libc::waitpid(child, &raw mut status, libc::WNOHANG) == child }
    });
    assert!(libc::WIFEXITED(status), "{status}");
    libc::WEXITSTATUS(status)
}

fn children_of_a_lazy_manager_exclude_each_other() {
    let server = RedisServer::start();
    let locks = LockManager::builder().connect_lazy(&server.url()).expect("a URL");
    assert_eq!(in_child(|| acquire(&locks)), ACQUIRED);
    assert_eq!(in_child(|| acquire(&locks)), CONTENDED);
    assert_eq!(acquire(&locks), CONTENDED, "the parent is a separate holder too");
}

fn child_of_a_started_manager_is_refused() {
    let server = RedisServer::start();
    for locks in [
        LockManager::in_memory(),
        LockManager::builder().connect_lazy(&server.url()).expect("a URL"),
    ] {
        block_on(async {
            let guard = locks.acquire("other", &OPTIONS).await.expect("the lock is free");
            guard.release().await.expect("the server responds");
        });
        assert_eq!(in_child(|| acquire(&locks)), FORKED);
        let shut_down = in_child(|| {
            block_on(locks.shutdown());
            ACQUIRED
        });
        assert_eq!(shut_down, ACQUIRED, "shutdown does not wait for the parent's thread");
        assert_eq!(acquire(&locks), ACQUIRED, "the parent's manager still works");
    }
}

fn child_of_a_holder_leaves_its_lease_alone() {
    let server = RedisServer::start();
    for locks in [
        LockManager::in_memory(),
        LockManager::builder().connect_lazy(&server.url()).expect("a URL"),
    ] {
        // Each child takes its own copy of the guard, so the parent's stays in place.
        let mut guard = block_on(locks.acquire("room", &OPTIONS)).ok();
        let mut take = || guard.take().expect("the lock is free");
        assert_eq!(in_child(|| code(block_on(take().extend(Duration::from_mins(15))))), FORKED);
        assert_eq!(in_child(|| code(block_on(take().release()))), FORKED);
        let dropped = in_child(|| {
            block_on(async { drop(take()) });
            ACQUIRED
        });
        assert_eq!(dropped, ACQUIRED);
        assert_eq!(acquire(&locks), CONTENDED);
        block_on(take().release()).expect("the server responds");
        assert_eq!(acquire(&locks), ACQUIRED, "the parent releases");
    }
}

fn main() {
    children_of_a_lazy_manager_exclude_each_other();
    child_of_a_started_manager_is_refused();
    child_of_a_holder_leaves_its_lease_alone();
    println!("forked processes exclude each other");
}
