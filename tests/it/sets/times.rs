//! The times of a set: its timeout covers all locks, and its other times count from its completion.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use cache_lock::{LockKey, LockManager, LockOptions, LockSet, LostReason, ReleaseOutcome};
use test_support::{Proxy, RedisServer, wait_until};

use crate::common::{
    fleet::{Fleet, PATIENT, guarded, on_each_store, release},
    monitor::Monitor,
    poll::poll_once,
    waiters::{wait_until_clean, wait_until_idle},
};

on_each_store!(
    hold_at_least_counts_from_completion,
    leases_are_extended_at_completion,
    max_hold_counts_from_completion,
);

const WAIT: Duration = Duration::from_millis(1600);

fn account(id: usize) -> LockKey {
    LockKey::new("account").part(id)
}

/// Acquires two locks, and waits for the second. Also returns a moment before the set was complete.
async fn slow_set(fleet: &Fleet, options: &LockOptions) -> (LockSet, Instant) {
    let (here, there) = (fleet.manager().await, fleet.manager().await);
    let taken = there.acquire(account(2), &PATIENT).await.expect("free");
    let (set, incomplete) = tokio::join!(here.acquire_all([1, 2].map(account), options), async {
        tokio::time::sleep(WAIT).await;
        let incomplete = Instant::now();
        release(taken).await;
        incomplete
    });
    (set.expect("it gets its turn"), incomplete)
}

/// Requests that are sent before the second lock is free may count, and so may the allowance for
/// clock drift.
const ALLOWANCE: Duration = Duration::from_millis(500);

async fn hold_at_least_counts_from_completion(fleet: Fleet) {
    let time = Duration::from_millis(1500);
    let (set, incomplete) = slow_set(&fleet, &PATIENT.hold_at_least(time)).await;
    set.release().await.expect("no failure");
    let _next = fleet.manager().await.acquire(account(1), &PATIENT).await.expect("free at last");
    assert!(incomplete.elapsed() + ALLOWANCE >= time, "free after {:?}", incomplete.elapsed());
}

async fn leases_are_extended_at_completion(fleet: Fleet) {
    let lease = Duration::from_secs(10);
    let (set, incomplete) = slow_set(&fleet, &PATIENT.expire(lease).renew(false)).await;
    let holder = fleet.manager().await.holder(account(1)).await.expect("no failure");
    let in_store = holder.and_then(|holder| holder.remaining).expect("it is held");
    for remaining in [set[0].remaining(), in_store] {
        assert!(incomplete.elapsed() + remaining + ALLOWANCE >= lease, "{remaining:?} are left");
    }
}

async fn max_hold_counts_from_completion(fleet: Fleet) {
    let (lease, most) = (Duration::from_secs(2), Duration::from_secs(3));
    let (set, incomplete) = slow_set(&fleet, &PATIENT.expire(lease).max_hold(most)).await;
    assert_eq!(set[0].lost().await, LostReason::MaxHold);
    assert!(incomplete.elapsed() + ALLOWANCE >= most, "lost after {:?}", incomplete.elapsed());
}

/// tokio makes a task yield after a number of calls that need not wait, and the caller may be
/// dropped there.
#[tokio::test]
async fn set_that_is_cancelled_at_its_last_await_keeps_nothing() {
    let fleet = Fleet::memory();
    let (locks, once) = (fleet.manager().await, PATIENT.hold_at_least(Duration::from_secs(3600)));
    for first in (0..).step_by(2) {
        let records = fleet.records();
        let polled =
            poll_once(pin!(locks.acquire_all([first, first + 1].map(account), &once))).await;
        if polled.is_none() {
            return assert_eq!(fleet.records(), records);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_confirm_a_set_as_a_whole() {
    let server = RedisServer::builder().config("repl-diskless-sync-delay", "0").start();
    let replica = RedisServer::builder().replica_of(&server).start();
    wait_until("it replicates", || server.cli(&["INFO", "replication"]).contains("state=online"));
    let builder = LockManager::builder().replicas(1).attempt_timeout(Duration::from_secs(5));
    let locks = builder.connect(&server.url()).await.expect("the server runs");

    let monitor = Monitor::of(&server);
    let set = locks.acquire_all((0..1000).map(account), &PATIENT).await.expect("all are free");
    assert_eq!(replica.cli(&["EXISTS", "account:0", "account:999"]), "2");
    let calls = monitor.calls(&server).len();
    assert!(calls < 100, "{calls} calls");
    assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::Released);

    replica.stop();
    let soon = PATIENT.timeout(Duration::ZERO).expire(Duration::from_secs(3600));
    let error = guarded(locks.acquire_all([1, 2].map(account), &soon)).await;
    assert!(error.expect_err("no replica has them").is_retryable());
    wait_until_clean(&server).await;
}

/// Behind a proxy each lock takes a round trip, and all together would take 40 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_that_is_acquired_lock_by_lock_ends_with_its_timeout() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), Duration::from_millis(20));
    let url = server.url_through(link.port()) + "?sharded=true";
    let locks = LockManager::connect(&url).await.expect("the server runs");
    let soon = PATIENT.timeout(Duration::from_millis(500));
    let set = guarded(locks.acquire_all((0..1000).map(account), &soon)).await;
    let error = set.map(drop).expect_err("the time is too short");
    assert!(error.is_retryable() && error.to_string().contains("of 1000 locks"), "{error}");
    wait_until_clean(&server).await;
    wait_until_idle(&locks).await;
}
