//! The threads on which a blocking call may wait. In a tokio task it must not, and returns an
//! error.

use std::{assert_matches, thread, time::Duration};

use cache_lock::{LockError, LockManager, ReleaseOutcome};
use test_support::{RedisServer, wait_until};
use tokio::{
    runtime::{Builder, Runtime},
    task::{
        LocalSet, block_in_place, coop::has_budget_remaining, spawn, spawn_blocking, unconstrained,
    },
};

use crate::common::store::{PATIENT, records};

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
}

/// Acquires and releases a lock.
fn hold(locks: &LockManager) -> Result<(), LockError> {
    let guard = locks.blocking().acquire("job", &PATIENT)?;
    assert_eq!(guard.release()?, ReleaseOutcome::Released);
    Ok(())
}

fn manager(server: &RedisServer) -> LockManager {
    LockManager::builder().connect_lazy(&server.url()).expect("the URL is fine")
}

#[test]
fn threads_that_may_block_wait() {
    let server = RedisServer::start();
    let locks = manager(&server);
    hold(&locks).expect("a plain thread");

    // Nothing drives this runtime, so a connection on it would never make progress.
    let idle = current_thread();
    let entered = idle.enter();
    hold(&manager(&server)).expect("a thread that has entered a runtime");
    drop(entered);

    for runtime in [current_thread(), multi_thread()] {
        let locks = locks.clone();
        let held = runtime.block_on(async { spawn_blocking(move || hold(&locks)).await });
        held.expect("no panic").expect("spawn_blocking");
    }

    let runtime = multi_thread();
    runtime.block_on(async { block_in_place(|| hold(&locks)) }).expect("in `block_on`");
    let here = locks.clone();
    let held = runtime.block_on(runtime.spawn(async move { block_in_place(|| hold(&here)) }));
    held.expect("no panic").expect("in a task");
    assert_eq!(locks.in_hand().connections, 1, "that of the manager's thread");
}

/// Asserts that a blocking call is refused, and that the task continues unaffected.
fn assert_refused(locks: &LockManager) {
    let error = hold(locks).expect_err("it would stop the runtime");
    assert_matches!(error, LockError::InAsyncCode, "{error}");
    assert!(!error.is_retryable());
    assert!(has_budget_remaining());
    let error = locks.blocking().shutdown().expect_err("the same");
    assert_matches!(error, LockError::InAsyncCode, "{error}");
}

#[test]
fn tasks_are_refused() {
    let locks = LockManager::in_memory();
    for runtime in [current_thread(), multi_thread()] {
        runtime.block_on(async { assert_refused(&locks) });
        let here = locks.clone();
        let task = async move { assert_refused(&here) };
        runtime.block_on(async { spawn(task).await }).expect("no panic");
        let set = LocalSet::new();
        let here = locks.clone();
        let task = set.spawn_local(async move { assert_refused(&here) });
        set.block_on(&runtime, task).expect("no panic");
    }
    // A runtime inside of a thread that may block.
    let task = multi_thread().spawn_blocking(move || {
        hold(&locks).expect("the thread may block");
        current_thread().block_on(async { assert_refused(&locks) });
    });
    pollster::block_on(task).expect("no panic");
}

/// The response arrives without any help from the task or its runtime.
#[test]
fn task_that_looks_like_a_thread_is_served() {
    let server = RedisServer::start();
    let locks = manager(&server);
    current_thread().block_on(unconstrained(async { hold(&locks) })).expect("it is free");
    pollster::block_on(async { hold(&locks) }).expect("it is free");
}

#[test]
fn guard_that_reaches_a_task_is_released_in_the_background() {
    let server = RedisServer::start();
    let guard = manager(&server).blocking().acquire("job", &PATIENT).expect("it is free");
    current_thread().block_on(async {
        let extended = guard.extend(Duration::from_hours(1));
        assert_matches!(extended, Err(LockError::InAsyncCode));
        assert!(!guard.is_lost());
        let released = guard.release();
        assert_matches!(released, Err(LockError::InAsyncCode));
    });
    wait_until("it is released", || records(&server) == 0);
}

#[test]
fn try_lock_finds_what_lock_holds() {
    let locks = LockManager::in_memory().blocking();
    let guard = locks.lock("job").expect("free");
    assert!(locks.try_lock("job").expect("no failure").is_none());
    guard.release().expect("no failure");
    assert!(locks.try_lock("job").expect("no failure").is_some());
}

/// Another thread may have called `unpark` to wake the caller's own loop.
#[test]
fn call_leaves_an_unpark_to_its_caller() {
    let server = RedisServer::start();
    let locks = manager(&server);

    let caller = thread::spawn(move || {
        thread::current().unpark();
        hold(&locks).expect("it is free");
        thread::park();
    });
    wait_until("the thread is unparked", || caller.is_finished());
    caller.join().expect("no panic");
}

/// The search runs no threads. Hand-offs that each took over 120 ms would add up to the minute after
/// which `wait_until` reports a hang.
#[cfg(feature = "heavy")]
#[test]
fn waiting_thread_resumes_when_the_lock_is_released() {
    const HAND_OFFS: usize = 500;
    let server = RedisServer::start();
    let (here, there) = (manager(&server), manager(&server));

    let holder = thread::spawn(move || {
        for _ in 0..HAND_OFFS {
            let guard = here.blocking().acquire("job", &PATIENT).expect("it is free");
            thread::scope(|scope| {
                scope.spawn(|| hold(&there).expect("its turn comes"));
                wait_until("it waits", || there.in_hand().keys > 0);
                guard.release().expect("a reply");
            });
        }
    });
    wait_until("each waiter has had the lock", || holder.is_finished());
    holder.join().expect("no panic");
}
