//! `use_tokio_clock`, as a user's tests call it.

use std::{thread, time::Duration};

use cache_lock::{
    BackendErrorKind, LockError, LockManager, LockOptions, LostReason, MemoryStore,
    testing::use_tokio_clock,
};
use test_support::{RedisServer, wait_until};
use tokio::{
    runtime::{Builder, Handle},
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use crate::common::poll::assert_pending;

const HOUR: Duration = Duration::from_hours(1);

#[track_caller]
fn assert_misuse<T>(result: Result<T, LockError>, advice: &str) {
    let Err(LockError::Backend { source, .. } | LockError::Connect { source, .. }) = result else {
        panic!("the misuse was not reported");
    };

    assert_eq!(source.kind(), BackendErrorKind::Configuration);
    assert!(source.to_string().contains(advice), "{source}");
}

#[cfg(feature = "heavy")]
#[tokio::test(start_paused = true)]
async fn lease_is_renewed_while_another_manager_waits_for_an_hour() {
    let _clock = use_tokio_clock();
    let store = MemoryStore::new();
    let here = LockManager::builder().in_memory(store.clone()).expect("valid");
    let elsewhere = LockManager::builder().in_memory(store).expect("valid");
    let held = elsewhere.lock("report").await.expect("free");

    let start = Instant::now();
    let result = here.acquire("report", &LockOptions::new().timeout(HOUR)).await;

    assert!(result.expect_err("held").is_contended());
    assert_eq!(start.elapsed(), HOUR);
    assert!(!held.is_lost());
}

#[cfg(feature = "heavy")]
#[tokio::test(start_paused = true)]
async fn lock_delay_follows_paused_clock() {
    let _clock = use_tokio_clock();
    let locks = LockManager::in_memory();
    let options = LockOptions::new();

    let call = locks.run("job", &options, async |_| sleep(2 * HOUR).await);
    timeout(HOUR, call).await.expect_err("it is dropped");

    // After its own lock delay, a manager leaves the lock to others for 100 ms.
    let waited = locks.lock("job").await.expect("released").waited();
    assert!(waited.as_millis() == 1100, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn lease_expires_on_paused_clock() {
    let _clock = use_tokio_clock();
    let options = LockOptions::new().expire(HOUR).renew(false);

    let start = Instant::now();
    let guard = LockManager::in_memory().acquire("report", &options).await.expect("free");

    assert_eq!(guard.lost().await, LostReason::Expired);
    assert_eq!(start.elapsed(), HOUR - HOUR / 100 - Duration::from_millis(2));
}

#[tokio::test(start_paused = true)]
async fn dropped_manager_leaves_no_task() {
    let _clock = use_tokio_clock();
    let locks = LockManager::in_memory();
    drop(locks.lock("report").await.expect("free"));

    drop(locks);
    sleep(Duration::from_millis(1)).await;

    assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
}

#[tokio::test(start_paused = true)]
async fn clock_lasts_until_its_last_guard_is_dropped() {
    let first = use_tokio_clock();
    let second = use_tokio_clock();
    let locks = LockManager::in_memory();

    drop(first);
    drop(locks.lock("report").await.expect("free"));

    drop(second);
    assert_misuse(locks.lock("report").await, "keep that call's guard");
}

#[tokio::test(start_paused = true)]
async fn earlier_manager_is_refused() {
    let locks = LockManager::in_memory();
    let _clock = use_tokio_clock();

    assert_misuse(locks.lock("report").await, "create the manager after");
}

#[tokio::test(start_paused = true)]
async fn real_server_is_refused() {
    let server = RedisServer::start();
    let _clock = use_tokio_clock();

    assert_misuse(LockManager::connect(&server.url()).await, "in_memory()");
    assert_misuse(LockManager::builder().connect_lazy(&server.url()), "in_memory()");
}

#[tokio::test(start_paused = true)]
async fn blocking_call_is_refused() {
    let _clock = use_tokio_clock();
    let locks = LockManager::in_memory().blocking();
    assert_misuse(locks.lock("report"), "use the async call");

    let result = spawn_blocking(move || locks.lock("report")).await.expect("no panic");
    assert_misuse(result, "use the async call");
}

#[tokio::test(start_paused = true)]
async fn other_thread_is_refused() {
    let _clock = use_tokio_clock();
    let locks = LockManager::in_memory();

    let result = spawn_blocking(move || pollster::block_on(locks.lock("report"))).await;
    assert_misuse(result.expect("no panic"), "only on the thread");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[should_panic = "needs a current-thread runtime"]
async fn multi_threaded_runtime_is_refused() {
    let _clock = use_tokio_clock();
}

#[test]
#[should_panic = "needs a tokio runtime"]
fn thread_without_runtime_is_refused() {
    let _clock = use_tokio_clock();
}

#[test]
#[should_panic = "enable_time"]
fn runtime_without_timers_is_refused() {
    let runtime = Builder::new_current_thread().build().expect("a runtime");
    let _clock = runtime.block_on(async { use_tokio_clock() });
}

/// A test's tasks are dropped after its clock guard, so they see the clock step back.
#[test]
fn holder_and_waiter_may_outlive_the_clock() {
    let test = async || {
        let clock = use_tokio_clock();
        let locks = LockManager::in_memory();
        sleep(HOUR).await;

        let held = locks.lock("report").await.expect("it is free");
        let longer = LockOptions::new().expire(HOUR / 60);
        let mut waiter = Box::pin(locks.acquire("report", &longer));
        assert_pending(&mut waiter);

        drop(clock);
        drop(held);
    };

    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    let thread = thread::spawn(move || runtime.expect("a runtime").block_on(test()));

    wait_until("it has ended", || thread.is_finished());
    thread.join().expect("no panic");
}
