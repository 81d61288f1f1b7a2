//! `fair` keeps the order of arrival when waiters leave, and when sections are short.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use tracing::Level;

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
};

simulated! {
    without_quorum:
        next_caller_does_not_inherit_place_of_dropped_one,
        next_caller_does_not_inherit_place_of_timed_out_one,
        #[cfg(feature = "heavy")] short_sections_are_served_by_arrival,
        first_contention_of_a_manager_keeps_the_order,
        fair_with_hold_at_least_warns_once;
}

const FAIR: LockOptions = PATIENT.fair(true);

/// The task returns when its section began, or `None` if it timed out.
fn visit(locks: &LockManager, options: LockOptions) -> JoinHandle<Option<Instant>> {
    let locks = locks.clone();
    tokio::spawn(async move {
        let _guard = locks.acquire("room", &options).await.ok()?;
        let began = Instant::now();

        sleep(ms(1)).await;
        Some(began)
    })
}

async fn began(visit: JoinHandle<Option<Instant>>) -> Instant {
    visit.await.expect("no panic").expect("its turn comes")
}

/// The first waiter leaves after 2.5 s at the latest.
async fn assert_place_is_not_inherited(store: TestStore, timeout: Duration) {
    let here = store.manager().await;
    let elsewhere = store.manager().await;
    let holder = store.manager().await.acquire("room", &FAIR).await.expect("free");

    let first = visit(&here, FAIR.timeout(timeout));
    sleep(ms(100)).await;
    let older = visit(&elsewhere, FAIR);
    sleep(ms(2000)).await;
    let younger = visit(&here, FAIR);
    sleep(ms(400)).await;

    first.abort();
    sleep(ms(5)).await;
    release(holder).await;

    assert!(began(older).await < began(younger).await);
}

async fn next_caller_does_not_inherit_place_of_dropped_one(store: TestStore) {
    assert_place_is_not_inherited(store, ms(60_000)).await;
}

async fn next_caller_does_not_inherit_place_of_timed_out_one(store: TestStore) {
    assert_place_is_not_inherited(store, ms(2499)).await;
}

/// A manager subscribes only once it meets contention, so its second section begins without pushes.
/// If it yielded after that section, a newcomer would find the lock free.
async fn first_contention_of_a_manager_keeps_the_order(store: TestStore) {
    for _ in 0..10 {
        let busy = store.manager().await;
        let elsewhere = store.manager().await;
        let newcomer = store.manager().await;

        // The second request follows the release at once, so it counts as a pass and may yield.
        drop(busy.acquire("room", &FAIR).await.expect("free"));
        let holder = busy.acquire("room", &FAIR).await.expect("free");
        let older = visit(&elsewhere, FAIR);
        sleep(ms(600)).await;

        release(holder).await;
        let younger = visit(&newcomer, FAIR);
        assert!(began(older).await < began(younger).await);
        sleep(ms(100)).await;
    }
}

#[cfg(feature = "heavy")]
async fn short_sections_are_served_by_arrival(store: TestStore) {
    let managers = [store.manager().await, store.manager().await, store.manager().await];
    let holder = managers[0].acquire("room", &FAIR).await.expect("free");

    let mut visits = Vec::new();
    for _ in 0..100 {
        visits.push(visit(&managers[fastrand::usize(..3)], FAIR));
        sleep(ms(5)).await;
    }
    drop(holder);

    let mut served = Vec::new();
    for visit in visits {
        served.push(began(visit).await);
    }
    assert!(served.is_sorted());
}

async fn fair_with_hold_at_least_warns_once(store: TestStore) {
    let log = Log::record();
    let warnings = || log.matching(|record| record.level == Level::WARN);
    let locks = store.manager().await;

    began(visit(&locks, FAIR)).await;
    began(visit(&locks, PATIENT.hold_at_least(ms(50)))).await;
    assert_eq!(warnings().len(), 0);

    for _ in 0..2 {
        began(visit(&locks, FAIR.hold_at_least(ms(50)))).await;
    }
    assert_eq!(warnings().len(), 1);
    assert!(warnings()[0].message().contains("`hold_at_least`"));
}
