//! Holders learn of a forced release without a renewal.

use cache_lock::{LockManager, LostReason};
use test_support::RedisServer;
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
    timing::{assert_at_most, first_script_call},
};

simulated! {
    without_quorum:
        readers_are_notified,
        permits_are_notified,
        exclusive_holder_is_notified,
        adopter_is_notified,
        waiter_behind_a_revoked_holder_gets_the_lock,
        second_try_behind_a_revoked_holder_gets_the_lock,
        revoked_permit_is_free_for_its_manager,
        revoked_permit_counts_once_after_a_hand_over;
    each_store: forcing_manager_gets_the_lock_at_once;
}

/// A manager whose inbox is open on the server of `room`.
async fn listening(store: &TestStore) -> LockManager {
    let locks = store.manager().await;
    let retained = PATIENT.retain(ms(1));
    // A lock is retained only while pushes arrive.
    while !store.is_in_memory() && locks.stats().retained == 0 {
        release(locks.acquire("room", &retained).await.expect("it is free")).await;
        sleep(ms(5)).await;
    }

    locks
}

async fn force(store: &TestStore) {
    let forced = store.manager().await.force_release("room").await;
    forced.expect("the store is there").expect("it is held");
}

async fn readers_are_notified(store: TestStore) {
    let here = listening(&store).await;
    let there = listening(&store).await;
    let mut readers = Vec::new();
    for locks in [&here, &here, &there] {
        readers.push(locks.acquire_read("room", &PATIENT).await.expect("it is shared"));
    }

    force(&store).await;
    let _writer = store.manager().await.acquire("room", &PATIENT).await.expect("it is free");
    for reader in &readers {
        assert_eq!(reader.lost().await, LostReason::Gone);
    }
    assert!(here.try_acquire_read("room", &PATIENT).await.expect("no failure").is_none());
}

async fn permits_are_notified(store: TestStore) {
    let locks = listening(&store).await;
    let permit = || locks.acquire_permit("room", 2, &PATIENT);
    let (first, second) = tokio::try_join!(permit(), permit()).expect("there are two");

    force(&store).await;
    let start = Instant::now();
    assert_eq!(tokio::join!(first.lost(), second.lost()), (LostReason::Gone, LostReason::Gone));
    assert_at_most(start.elapsed(), first_script_call(&store));
}

async fn exclusive_holder_is_notified(store: TestStore) {
    let guard = listening(&store).await.acquire("room", &PATIENT).await.expect("it is free");

    force(&store).await;
    let start = Instant::now();
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert_at_most(start.elapsed(), first_script_call(&store));
}

async fn adopter_is_notified(store: TestStore) {
    let locks = listening(&store).await;
    let guard = store.manager().await.acquire("room", &PATIENT).await.expect("it is free");
    let ticket = guard.into_ticket().await.expect("it is held");
    let guard = locks.adopt(&ticket, &PATIENT).await.expect("the ticket is valid");

    force(&store).await;
    let start = Instant::now();
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert_at_most(start.elapsed(), first_script_call(&store));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_server_accepts_a_forced_release() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let writer = locks.acquire("written", &PATIENT).await.expect("it is free");
    let _reader = locks.acquire_read("read", &PATIENT).await.expect("it is free");
    server.cli(&["SET", "foreign", "another library", "EX", "3600"]);
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    for key in ["written", "read", "foreign"] {
        let token = locks.force_release(key).await.expect("it frees memory").expect("it is held");
        assert!(token > writer.token());
        assert_eq!(server.cli(&["EXISTS", key]), "0");
    }
}

/// The manager has met no contention, so it gets no push.
async fn forcing_manager_gets_the_lock_at_once(store: TestStore) {
    let locks = store.manager().await;
    let hung = locks.acquire("room", &PATIENT).await.expect("it is free");

    locks.force_release("room").await.expect("the store is there").expect("it is held");

    assert!(hung.is_lost());
    assert!(locks.try_acquire("room", &PATIENT).await.expect("no failure").is_some());
}

async fn waiter_behind_a_revoked_holder_gets_the_lock(store: TestStore) {
    for subscribes_before in [false, true] {
        let locks = store.manager().await;
        let hung = locks.acquire("room", &PATIENT).await.expect("it is free");

        force(&store).await;
        if subscribes_before {
            release(locks.acquire("{room}:2", &PATIENT.retain(ms(1))).await.expect("free")).await;
            sleep(ms(100)).await;
        }

        release(locks.acquire("room", &PATIENT.timeout(ms(100))).await.expect("it is free")).await;
        assert!(hung.is_lost());
    }
}

async fn second_try_behind_a_revoked_holder_gets_the_lock(store: TestStore) {
    let locks = store.manager().await;
    let _hung = locks.acquire("room", &PATIENT).await.expect("it is free");

    force(&store).await;
    drop(locks.try_acquire("room", &PATIENT).await.expect("no failure"));
    sleep(ms(100)).await;

    assert!(locks.try_acquire("room", &PATIENT).await.expect("no failure").is_some());
}

async fn revoked_permit_is_free_for_its_manager(store: TestStore) {
    let locks = store.manager().await;
    let _hung = locks.acquire_permit("room", 1, &PATIENT).await.expect("it is free");

    force(&store).await;

    drop(locks.acquire_permit("room", 1, &PATIENT.timeout(ms(100))).await.expect("it is free"));
}

async fn revoked_permit_counts_once_after_a_hand_over(store: TestStore) {
    let locks = listening(&store).await;
    let permit = || locks.acquire_permit("room", 1, &PATIENT);
    let first = permit().await.expect("it is free");
    let end_first = async {
        sleep(ms(10)).await;
        drop(first);
    };
    let (second, ()) = tokio::join!(permit(), end_first);
    let second = second.expect("it is handed over");

    force(&store).await;
    second.lost().await;
    drop(second);
    sleep(ms(100)).await;

    assert_eq!(locks.stats().lost, 1);
}

#[tokio::test]
async fn data_without_an_expiry_is_not_deleted() {
    let server = RedisServer::start();
    let locks =
        LockManager::builder().namespace("shop").connect(&server.url()).await.expect("it runs");
    server.cli(&["SET", "shop:stock:7", "250"]);

    let error = locks.force_release("stock:7").await.expect_err("it is data");
    assert!(error.to_string().contains("`DEL 'shop:stock:7'`") && !error.is_retryable(), "{error}");
    assert_eq!(server.cli(&["GET", "shop:stock:7"]), "250");

    // With an expiry, it is the lock of another library.
    server.cli(&["EXPIRE", "shop:stock:7", "3600"]);
    assert!(locks.force_release("stock:7").await.expect("no failure").is_some());
}
