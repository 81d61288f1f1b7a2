//! A drain beside sections that have lost their locks.

use cache_lock::MemoryStore;

use super::*;

simulated! {
    each_store: expired_guards_are_not_awaited, body_that_outlives_its_lease_is_awaited;
    alone: wait_ends_once_a_guard_expires, set_is_awaited_until_its_last_lock_is_lost,
        guard_that_a_shutdown_has_released_is_not_awaited;
}

const EXPIRING: LockOptions = PATIENT.expire(ms(1000)).renew(false);

async fn expired_guards_are_not_awaited(store: TestStore) {
    let locks = store.manager().await;
    let _guard = locks.acquire("user", &EXPIRING).await.expect("it is free");
    let _set = locks.acquire_all(["a", "b"], &EXPIRING).await.expect("they are free");
    sleep(ms(2000)).await;

    assert_eq!(timed_drain(&locks).await, (0, ms(0)));
}

/// The expired guard is dropped during the drain, which must not count as the end of the body.
async fn body_that_outlives_its_lease_is_awaited(store: TestStore) {
    let job = Job::new(store.manager().await, EXPIRING.on_lost(OnLost::Finish));
    let guard = job.locks.acquire("user", &EXPIRING).await.expect("it is free");
    let _call = job.start(job.call(Kind::Exclusive)).await;
    sleep(ms(2000)).await;

    let drop_guard = async {
        sleep(ms(500)).await;
        drop(guard);
    };
    let (drained, ()) = tokio::join!(biased; timed_drain(&job.locks), drop_guard);

    assert_eq!(drained, (1, GRACE));
}

async fn wait_ends_once_a_guard_expires() {
    let locks = LockManager::in_memory();
    let _guard = locks.acquire("user", &EXPIRING).await.expect("it is free");

    assert_eq!(timed_drain(&locks).await, (0, ms(1000)));
}

async fn set_is_awaited_until_its_last_lock_is_lost() {
    for (lost, interrupted, waited) in [(1, 1, GRACE + ATTEMPT), (2, 0, ms(0))] {
        let store = MemoryStore::new();
        let locks = LockManager::builder().in_memory(store.clone()).expect("the options are valid");
        let keys = ["a", "b"];
        let _set = locks.acquire_all(keys, &PATIENT).await.expect("they are free");

        for key in &keys[..lost] {
            store.lose(*key);
        }
        sleep(ms(10)).await;

        // The shutdown gives a set that still has a lock one attempt to be dropped.
        assert_eq!(timed_drain(&locks).await, (interrupted, waited));
    }
}

async fn guard_that_a_shutdown_has_released_is_not_awaited() {
    let locks = LockManager::in_memory();
    let _guard = locks.acquire("user", &PATIENT).await.expect("it is free");
    locks.shutdown().await;

    assert_eq!(timed_drain(&locks).await, (0, ms(0)));
}
