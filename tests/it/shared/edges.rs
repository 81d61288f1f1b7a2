//! A single permit, and very many readers or reentrant calls.

use std::{cell::Cell, future::poll_fn, pin::pin};

use cache_lock::LockManager;
use futures_util::future::join_all;
use test_support::{RedisServer, simulation::ROUND_TRIP};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore},
    timing::warm_manager,
    waiters::wait_until_idle,
};

simulated! {
    without_quorum:
        waiters_take_turns_after_the_only_permit_is_lost,
        lock_is_free_right_after_its_forced_release;
    alone:
        reader_is_admitted_while_a_forced_release_is_verified,
        forced_release_refuses_no_reader_whose_check_is_pending,
        forced_release_just_before_a_release_is_counted,
        reader_after_a_lost_share_needs_one_request,
        waiting_writer_keeps_readers_out_of_a_new_share,
        dropped_lock_is_free_before_the_server_knows_the_release,
        polls_of_reentrant_calls_grow_linearly;
}

async fn waiters_take_turns_after_the_only_permit_is_lost(store: TestStore) {
    let locks = store.manager().await;
    let rival = store.manager().await;
    let lost = locks.acquire_permit("gate", 1, &PATIENT).await.expect("it is free");

    let mut waiters = JoinSet::new();
    for _ in 0..10 {
        let (locks, rival) = (locks.clone(), rival.clone());
        waiters.spawn(async move {
            let permit = locks.acquire_permit("gate", 1, &PATIENT).await.expect("it is served");
            sleep(ms(200)).await;

            assert!(rival.acquire_permit("gate", 1, &ONCE).await.is_err_and(|e| e.is_contended()));
            assert!(!permit.is_lost());
        });
    }
    sleep(ms(50)).await;

    locks.force_release("gate").await.expect("the store replies");
    waiters.join_all().await;

    assert!(lost.is_lost());
    drop(lost);
    wait_until_idle(&locks).await;
}

async fn lock_is_free_right_after_its_forced_release(store: TestStore) {
    let locks = store.manager().await;

    // Only the later rounds, with cached scripts, follow the last acquisition closely.
    for key in ["a", "b", "c"] {
        let _revoked = locks.lock(key).await.expect("it is free");
        locks.force_release(key).await.expect("the store replies");

        assert!(locks.try_lock(key).await.expect("the store replies").is_some());
    }
}

/// A forced release also sends a demand, which readers take for a waiting writer.
async fn reader_is_admitted_while_a_forced_release_is_verified() {
    let store = TestStore::redis();
    let (locks, operator) = (warm_manager(&store).await, warm_manager(&store).await);

    let _revoked = locks.acquire_read("page", &ONCE).await.expect("it is free");
    operator.force_release("page").await.expect("the server replies");
    sleep(ms(1)).await;

    let _next = locks.acquire_read("page", &ONCE).await.expect("no writer waits");
}

async fn forced_release_refuses_no_reader_whose_check_is_pending() {
    let store = TestStore::redis();
    let (locks, operator) = (warm_manager(&store).await, warm_manager(&store).await);

    // The reader arrives at each moment of the forced release in turn.
    for half_trips in 0..10 {
        let key = format!("page-{half_trips}");
        let _first = locks.acquire_read(&*key, &ONCE).await.expect("it is free");
        let _second = locks.acquire_read(&*key, &ONCE).await.expect("it is shared");
        sleep(ms(200)).await;

        let reader = async {
            sleep(ROUND_TRIP * half_trips / 2).await;
            locks.acquire_read(&*key, &ONCE).await
        };
        let (forced, read) = tokio::join!(operator.force_release(&*key), reader);

        forced.expect("the server replies");
        assert!(read.is_ok(), "after {half_trips} half round trips: {read:?}");
    }
}

/// The forced release's demand arrives when the next reader has a request under another token.
async fn forced_release_just_before_a_release_is_counted() {
    let store = TestStore::redis();
    let (locks, operator) = (warm_manager(&store).await, warm_manager(&store).await);

    // The first reader leaves at each moment of the forced release in turn.
    for half_trips in 0..10 {
        let key = format!("page-{half_trips}");
        let first = locks.acquire_read(&*key, &ONCE).await.expect("it is free");
        let lost_before = locks.stats().lost;

        let readers = async {
            sleep(ROUND_TRIP * half_trips / 2).await;
            drop(first);
            locks.acquire_read(&*key, &ONCE).await.expect("no writer waits")
        };
        let (forced, second) = tokio::join!(operator.force_release(&*key), readers);
        drop(second);
        sleep(ms(100)).await;

        let revoked = u64::from(forced.expect("the server replies").is_some());
        assert_eq!(locks.stats().lost - lost_before, revoked, "after {half_trips} half trips");
    }
}

async fn reader_after_a_lost_share_needs_one_request() {
    let store = TestStore::redis();
    let (locks, operator) = (warm_manager(&store).await, warm_manager(&store).await);

    let revoked = locks.acquire_read("page", &ONCE).await.expect("it is free");
    operator.force_release("page").await.expect("the server replies");
    revoked.lost().await;
    sleep(ms(20)).await;

    let start = Instant::now();
    let _next = locks.acquire_read("page", &ONCE).await.expect("it is free");
    assert_eq!(start.elapsed(), ROUND_TRIP);
}

/// Readers join a new share without a request, so only the writer's demand can stop them.
async fn waiting_writer_keeps_readers_out_of_a_new_share() {
    let store = TestStore::redis();
    let (readers, writers) = (warm_manager(&store).await, warm_manager(&store).await);

    let first = readers.acquire_read("page", &PATIENT).await.expect("it is free");
    let writer = tokio::spawn(async move { writers.acquire("page", &PATIENT).await.map(drop) });
    sleep(ms(20)).await;

    assert!(readers.acquire_read("page", &ONCE).await.is_err_and(|e| e.is_contended()));

    drop(first);
    writer.await.expect("no panic").expect("the reader has left");
}

/// The release is repeated after `NOSCRIPT`, so the next acquisition overtakes it.
async fn dropped_lock_is_free_before_the_server_knows_the_release() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");

    drop(locks.acquire_permit("gate", 1, &ONCE).await.expect("it is free"));
    let _permit = locks.acquire_permit("gate", 1, &ONCE).await.expect("it was dropped");

    server.cli(&["SCRIPT", "FLUSH"]);
    let _other = locks.acquire("other", &ONCE).await.expect("it is free");
    drop(locks.acquire_read("page", &ONCE).await.expect("it is free"));
    let _writer = locks.acquire("page", &ONCE).await.expect("the reader was dropped");
}

async fn polls_of_reentrant_calls(calls: usize) -> usize {
    let locks = LockManager::in_memory();
    let options = PATIENT.reentrant(true);
    let polls = Cell::new(0);

    let inner = async |_| {
        let mut call = pin!(locks.run("cart", &options, async |_| sleep(ms(10)).await));
        let counted = poll_fn(|context| {
            polls.set(polls.get() + 1);
            call.as_mut().poll(context)
        });
        counted.await.expect("it gets its turn");
    };
    let outer = locks.run("cart", &PATIENT, async |_| join_all((0..calls).map(inner)).await);
    outer.await.expect("it is free");

    polls.get()
}

async fn polls_of_reentrant_calls_grow_linearly() {
    let few = polls_of_reentrant_calls(150).await;
    let many = polls_of_reentrant_calls(1500).await;

    assert!(many <= 11 * few, "{many} polls against {few}");
}
