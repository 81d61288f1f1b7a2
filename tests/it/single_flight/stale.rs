//! Stale values while a caller refreshes them.

use std::time::Duration;

use cache_lock::{LockManager, SingleFlight, single_flight::Recorded};
use test_support::{Direction, Fault, Proxy, eventually, wait_until};
use tokio::time::{Instant, sleep};

use super::{HOUR, LOCKED, RECORDED, Work, call, calling};
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, on_each_store_but_quorum},
    timing::round_trip,
};

on_each_store_but_quorum!(
    refresh_that_fails_leaves_stale_value,
    refresh_that_is_dropped_leaves_stale_value,
    refresh_ignores_hold_at_least
);

simulated! {
    without_quorum: expired_value_is_not_returned, one_refreshes_and_others_do_not_wait;
    alone: late_refresh_gets_new_value, refresh_on_a_full_server_warns_at_a_limited_rate;
}

/// Records a value for two hours, and treats it as stale after one.
const STALE: SingleFlight<Recorded> = RECORDED.stale(HOUR);

/// Records the first computation's value so that it is stale under [`STALE`].
async fn recorded(locks: &LockManager, work: &Work) {
    let options = LOCKED.record(HOUR);
    work.go.add_permits(1);
    assert_eq!(call(locks.clone(), options, work.clone()).await.ok(), Some(1));
    work.go.forget_permits(1);
}

async fn one_refreshes_and_others_do_not_wait(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let work = Work::that_waits();
    recorded(&here, &work).await;

    let refreshing = tokio::spawn(call(here.clone(), STALE, work.clone()));
    eventually("one computes", || work.begun() == 2).await;
    for locks in [&here, &there, &here, &there] {
        assert_eq!(call(locks.clone(), STALE, work.clone()).await.ok(), Some(1));
    }

    // A caller knows without a lock request that its own process is refreshing the value.
    let requests =
        || store.server().map_or(0, |server| server.calls("evalsha") + server.calls("getrange"));
    let before = requests();
    let start = Instant::now();
    assert_eq!(call(here.clone(), STALE, work.clone()).await.ok(), Some(1));
    assert_eq!(start.elapsed(), round_trip(&store));
    assert_eq!(requests() - before, u64::from(store.server().is_some()));
    work.let_go();
    assert_eq!(refreshing.await.expect("no panic").ok(), Some(2));

    for locks in [&here, &there] {
        assert_eq!(call(locks.clone(), STALE, work.clone()).await.ok(), Some(2));
    }
    assert_eq!(work.begun(), 2);
    assert_eq!(here.in_hand().flights, 0);
}

async fn refresh_ignores_hold_at_least(store: TestStore) {
    let once = PATIENT.hold_at_least(HOUR);
    let locks = store.build(LockManager::builder().options_for("rate", once)).await;
    for (key, options) in [("rate:usd", STALE), ("other", STALE.lock(once))] {
        let value = async |options: &SingleFlight<Recorded>, value: u32| {
            locks.single_flight(key, options, async || Ok::<_, ()>(value)).await.ok()
        };
        assert_eq!(value(&RECORDED, 1).await, Some(1));
        assert_eq!(value(&options, 2).await, Some(2), "the stale value is refreshed");
        assert!(locks.holder(key).await.expect("no failure").is_none(), "{key} is still taken");
    }
}

async fn refresh_that_fails_leaves_stale_value(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    recorded(&locks, &work).await;
    let work = Work::that_is_done().failing(2);
    for number in 1..3 {
        assert_eq!(call(locks.clone(), STALE, work.clone()).await.ok(), Some(1));
        assert_eq!(work.begun(), number, "each caller that finds no computation tries");
    }
    assert_eq!(call(locks.clone(), STALE, work.clone()).await.ok(), Some(3));
}

async fn refresh_that_is_dropped_leaves_stale_value(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_waits();
    recorded(&here, &work).await;
    let refreshing = tokio::spawn(calling(&here, STALE, &work));
    wait_until("one computes", || work.begun() == 2);
    refreshing.abort();
    assert!(refreshing.await.is_err());
    work.let_go();
    wait_until("its lock is free", || store.records() == usize::from(!store.is_in_memory()));
    assert_eq!(call(there.clone(), STALE, work.clone()).await.ok(), Some(3));
    assert_eq!(call(here.clone(), STALE, work.clone()).await.ok(), Some(3));
}

async fn expired_value_is_not_returned(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    let brief = LOCKED.record(ms(1)).stale(ms(1));
    assert_eq!(call(locks.clone(), brief, work.clone()).await.ok(), Some(1));

    sleep(ms(2)).await;
    let failing = Work::that_is_done().failing(1);
    assert!(call(locks.clone(), brief, failing).await.is_err());
}

/// Another caller records a new value after this one has read the stale value, and before it gets
/// the lock.
async fn late_refresh_gets_new_value() {
    let store = TestStore::redis();
    let server = store.server().expect("it is on Redis");
    let proxy = Proxy::start(server.port());
    let late = LockManager::connect(&server.url_through(proxy.port())).await.expect("it is there");
    let here = store.manager().await;
    let work = Work::that_waits();
    recorded(&here, &work).await;

    // Opens a connection, and shows each manager the value's size.
    for locks in [&here, &late] {
        let fresh = RECORDED.stale(Duration::from_mins(1));
        assert_eq!(call(locks.clone(), fresh, work.clone()).await.ok(), Some(1));
    }

    work.let_go();

    proxy.set(Direction::Replies, Fault::Hold);
    let before = server.calls("getrange");
    let refreshing = tokio::spawn(call(late, STALE, work.clone()));
    eventually("it has looked", || server.calls("getrange") > before).await;
    assert_eq!(call(here, STALE, work.clone()).await.ok(), Some(2));

    proxy.set(Direction::Replies, Fault::Pass);
    assert_eq!(refreshing.await.expect("no panic").ok(), Some(2));
    assert_eq!(work.begun(), 2);
}

async fn refresh_on_a_full_server_warns_at_a_limited_rate() {
    let log = Log::record();
    let store = TestStore::redis();
    let locks = store.manager().await;
    let work = Work::that_waits();
    recorded(&locks, &work).await;
    store.server().expect("it is on Redis").cli(&["CONFIG", "SET", "maxmemory", "1"]);

    for _ in 0..15 {
        assert_eq!(call(locks.clone(), STALE, work.clone()).await.ok(), Some(1));
        sleep(ms(1000)).await;
    }

    let warnings = log.matching(|record| record.message().contains("not refreshed"));
    assert_eq!(warnings.len(), 2);
    assert!(warnings[0].field("error").contains("memory"), "{warnings:?}");
}

#[tokio::test]
async fn refresh_that_cannot_be_recorded_leaves_the_stale_value() {
    let locks = LockManager::in_memory();
    let options = LOCKED.record(ms(1)).stale(HOUR);
    let rate = async |computed: f64| {
        let compute = async || Ok::<_, cache_lock::LockError>(computed);
        locks.single_flight("rate", &options, compute).await.expect("no error")
    };

    assert_eq!(rate(1.0).await.to_bits(), 1.0_f64.to_bits());
    sleep(ms(5)).await;
    assert!(rate(f64::NAN).await.is_nan());
    assert_eq!(rate(2.0).await.to_bits(), 2.0_f64.to_bits());
}
