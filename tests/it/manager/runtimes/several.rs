//! A manager serves any number of runtimes, in sequence or concurrently, and callers without a
//! runtime.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use cache_lock::{LockGuard, LockManager, ReleaseOutcome};
use test_support::{Data, LONG_LEASE, RedisServer, wait_until};
use tokio::runtime::Runtime;

use super::{current_thread, multi_thread, on_each_store_outside_of_tokio};
use crate::common::store::{PATIENT, TestStore};

on_each_store_outside_of_tokio!(
    one_manager_serves_runtimes_one_after_another,
    one_manager_serves_runtimes_at_once,
    resting_runtime_blocks_no_other,
    callers_need_no_runtime,
    guard_outlives_its_runtime,
);

fn one_manager_serves_runtimes_one_after_another(store: TestStore) {
    let locks = current_thread().block_on(store.manager());
    let mut last = None;
    for make in [current_thread, multi_thread, current_thread, multi_thread] {
        let body = async |lock: &LockGuard| lock.token();
        let runtime = make();
        // Often enough for the link to lend its socket to this runtime.
        for _ in 0..20 {
            let token = runtime.block_on(locks.run("job", &PATIENT, body)).expect("it is free");
            assert!(Some(token) > last);
            last = Some(token);
        }
    }
    assert!(
        locks.in_hand().connections <= 1 + store.other_connections(),
        "all runtimes share one connection"
    );
}

fn one_manager_serves_runtimes_at_once(store: TestStore) {
    const RUNTIMES: u64 = 4;
    const ROUNDS: u64 = 20;
    let locks = current_thread().block_on(store.manager());
    let count = AtomicU64::new(0);
    thread::scope(|scope| {
        for number in 0..RUNTIMES {
            let (locks, count) = (&locks, &count);
            let make = if number.is_multiple_of(2) { current_thread } else { multi_thread };
            scope.spawn(move || {
                let body = async |_: &LockGuard| {
                    let seen = count.load(Ordering::SeqCst);
                    tokio::task::yield_now().await;
                    count.store(seen + 1, Ordering::SeqCst);
                };
                make().block_on(async {
                    for _ in 0..ROUNDS {
                        locks.run("job", &PATIENT, body).await.expect("its turn comes");
                    }
                });
            });
        }
    });
    assert_eq!(count.load(Ordering::SeqCst), RUNTIMES * ROUNDS);
    assert!(
        locks.in_hand().connections <= 2 + store.other_connections(),
        "one for requests, and one for pushes"
    );
}

/// The tasks of a current-thread runtime are not polled between two calls of its `block_on`, so it
/// can read no reply for another caller.
fn resting_runtime_blocks_no_other(store: TestStore) {
    let locks = current_thread().block_on(store.manager());
    let once = PATIENT.timeout(std::time::Duration::ZERO);
    let (resting, other) = (current_thread(), current_thread());
    let body = async |lock: &LockGuard| lock.token();
    for _ in 0..20 {
        resting.block_on(locks.run("resting", &once, body)).expect("it is free");
    }
    let guard = resting.block_on(locks.acquire("resting", &once)).expect("free");
    other.block_on(locks.run("other", &once, body)).expect("the server responds");
    pollster::block_on(locks.run("outside", &once, body)).expect("the server responds");
    assert_eq!(pollster::block_on(guard.release()).expect("it responds"), ReleaseOutcome::Released);
    resting.block_on(locks.run("resting", &once, body)).expect("it goes on where it was");
}

fn callers_need_no_runtime(store: TestStore) {
    let (here, there) =
        pollster::block_on(async { (store.manager().await, store.manager().await) });
    pollster::block_on(async {
        let guard = here.acquire("job", &PATIENT).await.expect("free");
        assert!(there.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
        guard.extend(2 * LONG_LEASE).await.expect("held");
        // The waiter is on another thread, and without a runtime as well.
        let waiter = thread::spawn(move || {
            let body = async |lock: &LockGuard| lock.token();
            pollster::block_on(there.run("job", &PATIENT, body))
        });
        let token = guard.token();
        assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
        assert!(waiter.join().expect("no panic").expect("its turn comes") > token);
        here.shutdown().await;
    });
    assert_eq!(store.records(), 0);
}

fn guard_outlives_its_runtime(store: TestStore) {
    let locks = current_thread().block_on(store.manager());
    let acquire = |runtime: &Runtime| {
        runtime.block_on(locks.acquire("job", &PATIENT)).expect("the one before is released")
    };
    for make in [current_thread, multi_thread] {
        let first = make();
        let guard = acquire(&first);
        drop(first);
        assert!(!guard.is_lost());
        assert_eq!(make().block_on(guard.release()).expect("no failure"), ReleaseOutcome::Released);

        let first = make();
        let guard = acquire(&first);
        drop(first);
        let second = make();
        second.block_on(async move { drop(guard) });
        drop(second);
        wait_until("the drop has done its work", || store.records() == 0);
    }
}

/// The runtime of a lone caller reads the link's socket, but only while it is polled.
#[test]
fn resting_runtime_hides_no_restart() {
    let (server, resting) = (RedisServer::start(), current_thread());
    let locks = resting.block_on(LockManager::connect(&server.url())).expect("it runs");
    let hour = PATIENT.expire(std::time::Duration::from_hours(1));
    for _ in 0..20 {
        resting.block_on(locks.run("job", &hour, async |_| ())).expect("it is free");
    }
    let guard = resting.block_on(locks.acquire("job", &hour)).expect("it is free");
    server.restart(Data::Lose);
    wait_until("the holder learns of its loss", || guard.is_lost());
}
