//! The times of a set: its timeout covers all locks, and its other times count from its completion.

use std::{pin::pin, time::Duration};

use cache_lock::{LockKey, LockManager, LockOptions, LockSet, LostReason, ReleaseOutcome};
use test_support::{Proxy, RedisServer, simulation::ROUND_TRIP, wait_until};
use tokio::time::{Instant, sleep, sleep_until};

use super::ATTEMPT;
use crate::common::{
    monitor::Monitor,
    poll::poll_once,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, guarded, release},
    waiters::{wait_until_clean, wait_until_idle},
};

simulated! {
    each_store:
        hold_at_least_counts_from_completion,
        leases_are_extended_at_completion,
        max_hold_counts_from_completion;
    alone:
        lock_that_ends_during_the_wait_is_not_reported_as_lost,
        set_that_is_acquired_lock_by_lock_ends_with_its_timeout;
}

const WAIT: Duration = Duration::from_millis(1600);

fn account(id: usize) -> LockKey {
    LockKey::new("account").part(id)
}

/// Acquires two locks, and waits for the second. Also returns when the set was complete.
async fn slow_set(store: &TestStore, options: &LockOptions) -> (LockSet, Instant) {
    let here = store.manager().await;
    let there = store.manager().await;
    let taken = there.acquire(account(2), &PATIENT).await.expect("free");

    let free_later = async {
        sleep(WAIT).await;
        release(taken).await;
    };
    let (set, ()) =
        tokio::join!(biased; here.acquire_all([1, 2].map(account), options), free_later);
    (set.expect("it gets its turn"), Instant::now())
}

/// The times count from the request for the last lock. The set is complete at most this much later,
/// when the first lease has been extended.
const COMPLETING: Duration = ROUND_TRIP.saturating_mul(3);

/// The allowance for clock drift.
fn drift(lease: Duration) -> Duration {
    lease / 100 + ms(2)
}

async fn hold_at_least_counts_from_completion(store: TestStore) {
    let time = ms(1500);
    let (set, complete) = slow_set(&store, &PATIENT.hold_at_least(time)).await;
    set.release().await.expect("no failure");

    sleep_until(complete + time - COMPLETING).await;
    assert_eq!(store.records(), 2);

    sleep_until(complete + time + ROUND_TRIP).await;
    assert_eq!(store.records(), 0);

    release(store.manager().await.acquire(account(1), &ONCE).await.expect("free at last")).await;
}

async fn leases_are_extended_at_completion(store: TestStore) {
    let lease = Duration::from_secs(10);
    let (set, complete) = slow_set(&store, &PATIENT.expire(lease).renew(false)).await;
    let holder = store.manager().await.holder(account(1)).await.expect("no failure");
    let in_store = holder.and_then(|holder| holder.remaining).expect("it is held");
    assert_eq!(complete.elapsed() + in_store, lease);

    // The extension is sent twice, since the server does not know its script yet.
    let extending = if store.is_in_memory() { Duration::ZERO } else { 2 * ROUND_TRIP };
    assert_eq!(complete.elapsed() + set[0].remaining(), lease - drift(lease) - extending);
}

async fn max_hold_counts_from_completion(store: TestStore) {
    let lease = Duration::from_secs(2);
    let most = Duration::from_secs(3);
    let (set, complete) = slow_set(&store, &PATIENT.expire(lease).max_hold(most)).await;
    assert_eq!(set[0].lost().await, LostReason::MaxHold);

    let held = complete.elapsed();
    assert!((most - drift(lease) - COMPLETING..=most).contains(&held), "lost after {held:?}");
}

/// `Lost` would mean that the body may have taken effect.
async fn lock_that_ends_during_the_wait_is_not_reported_as_lost() {
    let store = TestStore::redis();
    let (here, there) = (store.manager().await, store.manager().await);
    let options = PATIENT.timeout(WAIT).expire(ms(600)).max_hold(ms(600));

    // The second lock becomes free at each moment just before the timeout in turn.
    for half_trips in 0..12 {
        let keys = [1, 2].map(|id| account(id).part(half_trips));
        let taken = there.acquire(&keys[1], &PATIENT).await.expect("free");

        let free_later = async {
            sleep(WAIT - ROUND_TRIP * half_trips / 2).await;
            release(taken).await;
        };
        let (set, ()) = tokio::join!(biased; here.acquire_all(keys, &options), free_later);

        match set {
            Ok(set) => assert!(!set.is_lost(), "{half_trips} half round trips early"),
            Err(error) => {
                assert!(error.is_contended(), "{half_trips} half round trips early: {error}")
            }
        }
    }
}

/// tokio makes a task yield after a number of calls that need not wait, and the caller may be
/// dropped there.
#[tokio::test]
async fn set_that_is_cancelled_at_its_last_await_keeps_nothing() {
    let store = TestStore::memory();
    let (locks, once) = (store.manager().await, PATIENT.hold_at_least(Duration::from_hours(1)));
    for first in (0..).step_by(2) {
        let records = store.records();
        let polled =
            poll_once(pin!(locks.acquire_all([first, first + 1].map(account), &once))).await;
        if polled.is_none() {
            return assert_eq!(store.records(), records);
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
    let soon = PATIENT.timeout(Duration::ZERO).expire(Duration::from_hours(1));
    let error = guarded(locks.acquire_all([1, 2].map(account), &soon)).await;
    assert!(error.expect_err("no replica has them").is_retryable());
    wait_until_clean(&server).await;
}

/// Behind a proxy each lock takes a round trip, and all together would take 40 s.
async fn set_that_is_acquired_lock_by_lock_ends_with_its_timeout() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ms(20));
    let url = server.url_through(link.port()) + "?sharded=true";
    let locks = LockManager::connect(&url).await.expect("the server runs");
    let soon = PATIENT.timeout(ms(500));

    let start = Instant::now();
    let set = locks.acquire_all((0..1000).map(account), &soon).await;
    // The wait lasts at least one attempt, and free locks are requested for one more.
    assert!(
        (2 * ATTEMPT..=2 * ATTEMPT + ms(40) + ROUND_TRIP).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );

    let error = set.map(drop).expect_err("the time is too short");
    assert!(error.is_retryable() && error.to_string().contains("of 1000 locks"), "{error}");
    wait_until_clean(&server).await;
    wait_until_idle(&locks).await;
}
