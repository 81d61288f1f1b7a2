//! Sets whose callers are polled late, or not at all.

use std::{pin::pin, time::Duration};

use cache_lock::{LockKey, LockManager};
use test_support::{LONG_LEASE, RedisServer, eventually, simulation::ROUND_TRIP};
use tokio::time::Instant;

use crate::common::{
    poll::{poll_once, slowly},
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
    timing::{LONGEST_RETRY, assert_at_most},
};

simulated! {
    alone:
        uncontended_set_of_a_slow_caller_takes_one_request,
        unrenewed_set_of_a_slow_caller_is_acquired,
        parked_set_gives_way_to_a_demand_after_its_head_start;
    with_requests: parked_set_gives_way_to_another_manager;
}

/// Longer than an ordinary turn, which lasts one attempt.
const DELAY: Duration = ms(1300);

fn accounts() -> impl Iterator<Item = LockKey> {
    (0..100).map(|id| LockKey::new("account").part(id))
}

async fn uncontended_set_of_a_slow_caller_takes_one_request() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let before = server.calls("set");

    let start = Instant::now();
    let set = slowly(DELAY, locks.acquire_all(accounts(), &PATIENT)).await;
    assert_at_most(start.elapsed(), DELAY + 2 * ROUND_TRIP);
    assert_eq!(set.expect("the locks are free").len(), 100);
    assert_eq!(server.calls("set") - before, 200, "each lock and each fence is written once");
}

/// Such a set loses its first turn. If it then gained one lock in each round, it would time out.
async fn unrenewed_set_of_a_slow_caller_is_acquired() {
    let store = TestStore::redis();
    let options = PATIENT.renew(false);
    let locks = store.manager().await;

    let start = Instant::now();
    let set = slowly(DELAY, locks.acquire_all(accounts(), &options)).await;
    assert_at_most(start.elapsed(), 4 * DELAY + 6 * ROUND_TRIP);
    assert_eq!(set.expect("the locks are free").len(), 100);
}

/// The manager has no inbox yet, so it misses the first demand.
async fn parked_set_gives_way_to_another_manager(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let options = PATIENT.timeout(LONG_LEASE);
    let mut parked = pin!(here.acquire_all(accounts(), &options));
    assert!(poll_once(parked.as_mut()).await.is_none());
    eventually("the set's request has a reply", || here.in_hand().tasks == 1).await;

    let start = Instant::now();
    let guard = there.acquire("account:0", &PATIENT).await.expect("no section runs");
    assert!(start.elapsed() <= LONGEST_RETRY + 10 * ROUND_TRIP, "{:?}", start.elapsed());

    release(guard).await;
    assert_eq!(parked.await.expect("the locks are free").len(), 100);
}

async fn parked_set_gives_way_to_a_demand_after_its_head_start() {
    let store = TestStore::redis();
    let here = store.manager().await;
    let there = store.manager().await;

    for locks in [&here, &there] {
        assert!(locks.receives_pushes().await.expect("the server runs"));
    }

    let mut parked = pin!(here.acquire_all(accounts(), &PATIENT));
    assert!(poll_once(parked.as_mut()).await.is_none());
    eventually("the set's request has a reply", || here.in_hand().tasks == 1).await;

    let start = Instant::now();
    let guard = there.acquire("account:0", &PATIENT).await.expect("no section runs");
    assert!(
        (ms(100)..=ms(100) + 4 * ROUND_TRIP).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );

    release(guard).await;
    assert_eq!(parked.await.expect("the locks are free").len(), 100);
}
