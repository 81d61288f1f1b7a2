//! At most one holder per key.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use cache_lock::{LockGuard, LockKey, LockManager, LockOptions, ReleaseOutcome};
use test_support::{eventually, wait_until};
use tokio::time::Instant;

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, SHORT_LEASE, TestStore, on_each_store},
    timing::{assert_within, round_trip, warm_manager},
};

simulated! {
    each_store:
        try_acquire_does_not_wait,
        contention_is_distinct_from_other_failures,
        ended_lease_is_free_though_its_holder_is_there;
}

on_each_store!(
    critical_sections_neither_overlap_nor_lose_updates,
    keys_do_not_block_each_other,
    lock_that_was_let_go_is_free,
    no_state_remains_when_nothing_is_held,
    background_release_is_release,
);

/// A counter that loses updates if two tasks increment it at once.
#[derive(Default)]
struct Fragile {
    count: AtomicU64,
    busy: AtomicBool,
    overlaps: AtomicU64,
}

impl Fragile {
    async fn add_one(&self) {
        if self.busy.swap(true, Ordering::SeqCst) {
            self.overlaps.fetch_add(1, Ordering::SeqCst);
        }
        let seen = self.count.load(Ordering::SeqCst);
        tokio::task::yield_now().await;
        self.count.store(seen + 1, Ordering::SeqCst);
        self.busy.store(false, Ordering::SeqCst);
    }
}

async fn critical_sections_neither_overlap_nor_lose_updates(store: TestStore) {
    const MANAGERS: u64 = 3;
    const TASKS: u64 = 8;
    const ROUNDS: u64 = 8;
    let fragile = Arc::new(Fragile::default());
    let mut tasks = Vec::new();
    for _ in 0..MANAGERS {
        let locks = store.manager().await;
        for _ in 0..TASKS {
            let (locks, fragile) = (locks.clone(), Arc::clone(&fragile));
            tasks.push(tokio::spawn(async move {
                for _ in 0..ROUNDS {
                    let body = async |_: &LockGuard| fragile.add_one().await;
                    locks.run("counter", &PATIENT, body).await.expect("it gets its turn");
                }
            }));
        }
    }
    for task in tasks {
        task.await.expect("no panic");
    }
    assert_eq!(fragile.overlaps.load(Ordering::SeqCst), 0);
    assert_eq!(fragile.count.load(Ordering::SeqCst), MANAGERS * TASKS * ROUNDS);
    assert_eq!(store.records(), 0);
}

async fn keys_do_not_block_each_other(store: TestStore) {
    let locks = store.manager().await;
    let room = |number: u32| LockKey::new("room").part(number);
    let once = PATIENT.timeout(Duration::ZERO);
    let one = locks.acquire(room(1), &once).await.expect("free");
    let two = locks.acquire(room(2), &once).await.expect("another key");
    assert_eq!(store.records(), 2);
    drop((one, two));
}

async fn try_acquire_does_not_wait(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let guard = here.try_acquire("job", &PATIENT).await.expect("no failure").expect("it is free");

    for (locks, time) in [(&here, Duration::ZERO), (&there, round_trip(&store))] {
        let start = Instant::now();
        assert!(locks.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
        assert_eq!(start.elapsed(), time);
    }
    assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
    assert!(there.try_acquire("job", &PATIENT).await.expect("no failure").is_some());
}

async fn contention_is_distinct_from_other_failures(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let _guard = here.acquire("job", &PATIENT).await.expect("free");
    let options = LockOptions::new().timeout(ms(50));

    let start = Instant::now();
    let error = there.acquire("job", &options).await.expect_err("held");
    assert_within(start.elapsed(), ms(50)..=ms(50) + round_trip(&store));
    assert!(error.is_contended() && error.is_retryable() && !error.is_lost(), "{error}");
    assert_eq!(error.key().map(LockKey::as_str), Some("job"));
    eventually("it is off the waiting list", || {
        let hand = there.in_hand();

        (hand.keys, hand.leases, hand.tasks) == (0, 0, 0)
    })
    .await;
}

async fn lock_that_was_let_go_is_free(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let once = PATIENT.timeout(Duration::ZERO);
    for _ in 0..10 {
        let guard = here.acquire("job", &once).await.expect("the other has released it");
        assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
        let body = async |_: &LockGuard| ();
        there.run("job", &once, body).await.expect("the other has released it");
    }
    // A drop does not wait for the release, so the next acquisition may have to wait.
    drop(here.acquire("job", &once).await.expect("free"));
    drop(there.acquire("job", &PATIENT).await.expect("the drop releases it"));
    wait_until("the locks are released", || store.records() == 0);
}

async fn ended_lease_is_free_though_its_holder_is_there(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let forgotten = here.acquire("job", &SHORT_LEASE).await.expect("free");
    let guard = there.acquire("job", &PATIENT).await.expect("it ends by itself");
    assert!(forgotten.is_lost(), "its holder lost it before the next one acquired it");
    assert!(guard.token() > forgotten.token());
}

async fn no_state_remains_when_nothing_is_held(store: TestStore) {
    let locks = store.manager().await;
    let mut guards = Vec::new();
    for number in 0..50 {
        guards
            .push(locks.acquire(LockKey::new("room").part(number), &PATIENT).await.expect("free"));
    }
    assert_eq!(locks.in_hand().leases, 50);
    assert_eq!(store.records(), 50);
    for (number, guard) in guards.into_iter().enumerate() {
        if number % 2 == 0 {
            assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
        }
    }
    assert_eq!(locks.in_hand().leases, 0, "at once, and not when they would have been renewed");
    wait_until("nothing is in hand", || idle(&locks));
    assert_eq!(store.records(), 0);
}

async fn background_release_is_release(store: TestStore) {
    let locks = store.build(LockManager::builder().background_release(true)).await;
    for round in 0..20 {
        let body = async |_: &LockGuard| round;
        assert_eq!(locks.run("job", &PATIENT, body).await.expect("its turn comes"), round);
    }
    wait_until("nothing is in hand", || idle(&locks));
    assert_eq!(store.records(), 0);
}

fn idle(locks: &LockManager) -> bool {
    let in_hand = locks.in_hand();
    (in_hand.leases, in_hand.tasks, in_hand.timers) == (0, 0, 0)
}
