//! Sets whose callers are polled late, or not at all.

use std::{pin::pin, time::Duration};

use cache_lock::{LockKey, LockManager};
use test_support::{LONG_LEASE, RedisServer, wait_until};

use crate::common::{
    fleet::{Fleet, PATIENT, guarded, on_store, release},
    poll::{poll_once, slowly},
};

on_store!(redis: parked_set_gives_way_to_another_manager);
on_store!(cluster: parked_set_gives_way_to_another_manager);
on_store!(quorum: parked_set_gives_way_to_another_manager);

/// An ordinary turn lasts one attempt, which has to be enough for a request on a busy machine.
const ATTEMPT: Duration = Duration::from_secs(2);
const DELAY: Duration = Duration::from_millis(2600);

fn accounts() -> impl Iterator<Item = LockKey> {
    (0..100).map(|id| LockKey::new("account").part(id))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncontended_set_of_a_slow_caller_takes_one_request() {
    let server = RedisServer::start();
    let builder = LockManager::builder().attempt_timeout(ATTEMPT);
    let locks = builder.connect(&server.url()).await.expect("the server runs");
    let before = server.calls("set");
    let set = guarded(slowly(DELAY, locks.acquire_all(accounts(), &PATIENT))).await;
    assert_eq!(set.expect("the locks are free").len(), 100);
    assert_eq!(server.calls("set") - before, 200, "each lock and each fence is written once");
}

/// Such a set loses its first turn. If it then gained one lock in each round, it would time out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unrenewed_set_of_a_slow_caller_is_acquired() {
    let (fleet, options) = (Fleet::redis(), PATIENT.renew(false));
    let locks = fleet.manager().await;
    let set = guarded(slowly(DELAY / 2, locks.acquire_all(accounts(), &options))).await;
    assert_eq!(set.expect("the locks are free").len(), 100);
}

async fn parked_set_gives_way_to_another_manager(fleet: Fleet) {
    let (here, there) = (fleet.manager().await, fleet.manager().await);
    let options = PATIENT.timeout(LONG_LEASE);
    let mut parked = pin!(here.acquire_all(accounts(), &options));
    assert!(poll_once(parked.as_mut()).await.is_none());
    wait_until("the set's request has a reply", || here.in_hand().tasks == 1);
    release(there.acquire("account:0", &PATIENT).await.expect("no section runs")).await;
    assert_eq!(parked.await.expect("the locks are free").len(), 100);
}
