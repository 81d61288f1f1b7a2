//! Faults that users inject into the store in memory.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions, LostReason, MemoryStore};
use test_support::eventually;
use tokio::time::Instant;

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, guarded, release},
};

simulated! {
    alone:
        callers_time_out_while_store_is_down,
        holder_loses_lease_in_long_failure;
}

const SOON: LockOptions = PATIENT.timeout(Duration::from_millis(50));

fn managers(store: &MemoryStore) -> [LockManager; 2] {
    [(); 2].map(|()| LockManager::builder().in_memory(store.clone()).expect("valid"))
}

async fn callers_time_out_while_store_is_down() {
    let store = MemoryStore::new();
    let [here, there] = managers(&store);
    let held = here.acquire("held", &PATIENT).await.expect("free");

    store.fail();
    let start = Instant::now();
    let error = there.acquire("job", &SOON).await.expect_err("nothing responds");
    assert_eq!(start.elapsed(), ms(50));
    assert!(error.is_retryable() && !error.is_contended(), "{error}");

    let waits = tokio::spawn(async move { there.acquire("held", &PATIENT).await });
    assert!(held.release().await.is_err());

    store.recover();
    release(waits.await.expect("no panic").expect("it was released at last")).await;
    eventually("nothing is left", || here.in_hand().tasks == 0 && store.is_empty()).await;
}

async fn holder_loses_lease_in_long_failure() {
    let store = MemoryStore::new();
    let [here, _] = managers(&store);
    let guard = here.acquire("job", &PATIENT.expire(ms(300))).await;
    let guard = guard.expect("free");

    let start = Instant::now();
    store.fail();
    assert_eq!(guard.lost().await, LostReason::Expired);
    // A lease ends 1% + 2 ms early, for clock drift.
    assert_eq!(start.elapsed(), ms(300 - 5));
}

/// Each loss is reported, even right after another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_know_at_once_that_their_locks_are_lost() {
    let store = MemoryStore::new();
    let hour = PATIENT.expire(Duration::from_hours(1));
    for _ in 0..50 {
        let [here, there] = managers(&store);
        let first = here.acquire("first", &hour).await.expect("free");
        let second = there.acquire("second", &hour).await.expect("free");
        let third = here.acquire("third", &hour).await.expect("free");
        store.lose("first");
        store.lose("second");
        store.lose("third");
        for guard in [&first, &second, &third] {
            assert_eq!(guarded(guard.lost()).await, LostReason::Gone);
        }
    }
}
