//! Runtimes whose time stands still: a body blocks the thread, or a test has paused the clock.

use std::{
    pin::pin,
    task::Poll,
    thread,
    time::{Duration, Instant},
};

use cache_lock::{LockGuard, LockManager, LockOptions};
use test_support::wait_until;
use tokio::{runtime::Runtime, time::sleep};

use super::{current_thread, multi_thread, on_each_store_outside_of_tokio};
use crate::common::store::{PATIENT, TestStore};

on_each_store_outside_of_tokio!(
    body_that_blocks_its_thread_keeps_its_lease,
    background_release_outlives_its_runtime,
    release_on_blocked_runtime_reaches_waiter,
    paused_test_takes_turns,
    paused_test_holds_for_longer_than_lease,
    paused_test_waits_for_its_whole_timeout,
);

/// A renewal has two thirds of this lease to complete, which is longer than any load stalls a
/// thread.
const EXPIRE: Duration = Duration::from_secs(9);
const RENEWED: LockOptions = PATIENT.expire(EXPIRE);
const HOUR: Duration = Duration::from_hours(1);

fn body_that_blocks_its_thread_keeps_its_lease(store: TestStore) {
    let (here, there) =
        pollster::block_on(async { (store.manager().await, store.manager().await) });
    let holds = |make: fn() -> Runtime, key: &'static str| {
        let body = async |lock: &LockGuard| {
            block_until_renewed(lock);
            // Another process tries the lock while this one is still blocked.
            pollster_thread(|| pollster::block_on(there.try_acquire(key, &PATIENT)))
        };
        let other = make().block_on(here.run(key, &RENEWED, body)).expect("held to the end");
        assert!(other.expect("no failure").is_none());
    };
    thread::scope(|scope| {
        scope.spawn(|| holds(current_thread, "current_thread"));
        scope.spawn(|| holds(multi_thread, "multi_thread"));
    });
}

/// The release is a task on the caller's runtime, which stops running once the call has returned.
fn background_release_outlives_its_runtime(store: TestStore) {
    let builder = LockManager::builder().background_release(true);
    let runtime = current_thread();
    let locks = runtime.block_on(store.build(builder));
    let options = PATIENT.expire(HOUR);
    runtime.block_on(locks.run("job", &options, async |_| ())).expect("it is free");
    wait_until("the driver has released it", || store.records() == 0);
}

/// Another task blocks the thread before the release is written.
fn release_on_blocked_runtime_reaches_waiter(store: TestStore) {
    let runtime = current_thread();
    let (here, there) =
        pollster::block_on(async { (store.manager().await, store.manager().await) });
    let guard = runtime.block_on(here.acquire("job", &PATIENT.expire(HOUR))).expect("free");
    runtime.block_on(async {
        let mut releasing = pin!(guard.release());
        let polled = std::future::poll_fn(|context| Poll::Ready(releasing.as_mut().poll(context)));
        let polled = polled.await;
        let acquired =
            pollster_thread(|| pollster::block_on(there.acquire("job", &PATIENT)).map(drop));
        acquired.expect("it gets its turn");
        if polled.is_pending() {
            releasing.await.expect("the server responds");
        }
    });
}

/// Blocks the thread until the lease has been renewed.
fn block_until_renewed(lock: &LockGuard) {
    let mut left = lock.remaining();
    loop {
        thread::sleep(Duration::from_millis(10));
        assert!(!lock.is_lost(), "it is renewed before its end");
        let now = lock.remaining();
        if now > left {
            return;
        }
        left = now;
    }
}

/// Runs a closure on a thread of its own, and blocks until it has ended.
fn pollster_thread<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| scope.spawn(run).join()).expect("no panic")
}

/// A runtime whose clock is paused, as that of `#[tokio::test(start_paused = true)]`: when all
/// tasks wait, it jumps to the next timer.
fn paused<T>(test: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().start_paused(true).build().expect("a runtime").block_on(test)
}

fn paused_test_takes_turns(store: TestStore) {
    paused(async {
        let (here, there) = (store.manager().await, store.manager().await);
        let start = tokio::time::Instant::now();
        let section = async |number: u32| {
            let locks = if number.is_multiple_of(2) { &here } else { &there };
            // An hour on the paused clock does not affect the lease.
            let body = async |lock: &LockGuard| {
                sleep(HOUR).await;
                assert!(!lock.is_lost());
            };
            locks.run("job", &PATIENT, body).await.expect("its turn comes");
        };
        tokio::join!(section(0), section(1), section(2), section(3));
        assert!(start.elapsed() >= 4 * HOUR, "one after another, by the test's own clock");
    });
    assert_eq!(store.records(), 0);
}

fn paused_test_holds_for_longer_than_lease(store: TestStore) {
    paused(async {
        let locks = store.manager().await;
        let body = async |lock: &LockGuard| {
            sleep(HOUR).await;
            // Renewal follows real time, while the test's clock stands still.
            block_until_renewed(lock);
        };
        locks.run("job", &RENEWED, body).await.expect("held to the end");
    });
}

/// A timeout is measured in real time, so the paused clock's jumps do not cut it short.
fn paused_test_waits_for_its_whole_timeout(store: TestStore) {
    paused(async {
        let (here, there) = (store.manager().await, store.manager().await);
        let timeout = Duration::from_millis(300);
        let guard = here.acquire("job", &PATIENT).await.expect("free");
        let waiting = async {
            let requested_at = Instant::now();
            let error = there.acquire("job", &PATIENT.timeout(timeout)).await.expect_err("held");
            (error, requested_at.elapsed())
        };
        let ((error, waited), ()) = tokio::join!(waiting, sleep(HOUR));
        assert!(error.is_contended(), "{error}");
        assert!(waited >= timeout, "it has waited for as long as it was to");
        guard.release().await.expect("no failure");
    });
}
