//! After `invalidate`, no caller gets the old value, and no earlier computation records it.

use std::time::Duration;

use cache_lock::{BackendErrorKind, LockError, LockManager, MemoryStore, OnLost};
use test_support::{Proxy, RedisServer, Verdict, eventually};
use tokio::time::sleep;

use super::{HOUR, LOCAL, LOCKED, RECORDED, Work, all, call, calling, sorted};
use crate::common::{
    proxied::{behind_proxy, connect_through},
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, on_each_store_but_quorum, release},
};

on_each_store_but_quorum!(
    every_process_computes_again,
    only_that_version_and_namespace_is_deleted,
    body_that_holds_the_key_may_invalidate,
    computation_may_not_invalidate_itself,
    taken_lock_is_an_error_but_the_record_goes
);

simulated! {
    without_quorum:
        running_computation_leaves_no_record,
        running_refresh_leaves_no_record,
        computation_that_has_lost_its_lock_records_nothing,
        value_that_json_would_change_is_dropped,
        cancelled_call_leaves_no_lock;
    each_store: kept_values_are_dropped, earlier_waiter_takes_over_from_a_dropped_leader, later_callers_share_a_new_computation;
    [quorum]: quorum_has_no_record_to_delete;
    alone: outage_is_an_error, refused_deletion_is_an_error, unanswered_deletion_is_an_error;
}

async fn value(locks: &LockManager, work: &Work) -> usize {
    call(locks.clone(), RECORDED, work.clone()).await.expect("no error")
}

async fn every_process_computes_again(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_is_done();
    here.invalidate("room", &RECORDED).await.expect("a missing value is no error");

    for expected in 1..=3 {
        assert_eq!([value(&there, &work).await, value(&here, &work).await], [expected; 2]);
        here.invalidate("room", &RECORDED).await.expect("no failure");
    }
    assert_eq!(there.holder("room").await.expect("no failure"), None);
}

async fn only_that_version_and_namespace_is_deleted(store: TestStore) {
    let plain = store.manager().await;
    let shop = store.build(LockManager::builder().namespace("shop")).await;
    let work = Work::that_is_done();
    let values = async || {
        let mut values = Vec::new();
        for (locks, version) in [(&plain, 2), (&shop, 0), (&shop, 2)] {
            let options = RECORDED.version(version);
            values.push(call(locks.clone(), options, work.clone()).await.expect("no error"));
        }
        values
    };

    assert_eq!(values().await, [1, 2, 3]);
    shop.invalidate("room", &RECORDED.version(2)).await.expect("no failure");
    assert_eq!(values().await, [1, 2, 4]);
}

async fn body_that_holds_the_key_may_invalidate(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_is_done());
    assert_eq!(value(&locks, &work).await, 1);

    let update = locks.run("room", &PATIENT, async |_| locks.invalidate("room", &RECORDED).await);
    update.await.expect("it is free").expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}

async fn computation_may_not_invalidate_itself(store: TestStore) {
    let locks = store.manager().await;
    let compute = async || locks.invalidate("room", &RECORDED).await;

    let error = locks.single_flight("room", &RECORDED, compute).await.expect_err("it is refused");
    assert!(matches!(error.into_inner(), LockError::Nested { .. }));
}

async fn taken_lock_is_an_error_but_the_record_goes(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_is_done();
    assert_eq!(value(&here, &work).await, 1);
    let guard = there.acquire("room", &PATIENT).await.expect("it is free");

    let error = here.invalidate("room", &RECORDED.lock(ONCE)).await.expect_err("it is taken");
    assert!(error.is_contended(), "{error}");

    release(guard).await;
    assert_eq!(value(&here, &work).await, 2);
}

/// Invalidates while the computation of `work` runs, and then lets it end.
async fn invalidate_during(work: &Work, locks: &LockManager) {
    eventually("it computes", || work.begun() == 1).await;

    let ending = async {
        sleep(ms(500)).await;
        work.let_go();
    };
    let (invalidated, ()) = tokio::join!(locks.invalidate("room", &RECORDED), ending);
    invalidated.expect("no failure");
}

async fn running_computation_leaves_no_record(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let work = Work::that_waits();
    let computing = tokio::spawn(calling(&there, RECORDED, &work));

    invalidate_during(&work, &here).await;
    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!(value(&there, &work).await, 2);
}

async fn running_refresh_leaves_no_record(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let options = LOCKED.record(ms(100)).stale(HOUR);
    call(there.clone(), options, Work::that_is_done()).await.expect("no error");
    sleep(ms(200)).await;

    let work = Work::that_waits();
    let refreshing = tokio::spawn(calling(&there, options, &work));
    invalidate_during(&work, &here).await;

    assert_eq!(refreshing.await.expect("no panic").ok(), Some(1));
    assert_eq!(call(here, options, work).await.ok(), Some(2));
}

async fn computation_that_has_lost_its_lock_records_nothing(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let options = RECORDED.lock(PATIENT.on_lost(OnLost::Finish));
    let work = Work::that_waits();
    let computing = tokio::spawn(calling(&there, options, &work));
    eventually("it computes", || work.begun() == 1).await;

    here.force_release("room").await.expect("no failure").expect("it was held");
    here.invalidate("room", &RECORDED).await.expect("no failure");
    work.let_go();

    assert_eq!(computing.await.expect("no panic").ok(), Some(1));
    assert_eq!(value(&here, &work).await, 2);
}

async fn value_that_json_would_change_is_dropped(store: TestStore) {
    let locks = store.manager().await;
    let read = async |value: f64| {
        let compute = async || Ok::<_, LockError>(value);
        locks.single_flight("room", &RECORDED, compute).await.expect("no error")
    };

    assert!(read(f64::NAN).await.is_nan());
    assert!(read(1.0).await.is_nan(), "the process keeps it");
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert!(read(1.0).await.is_finite());
}

async fn cancelled_call_leaves_no_lock(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);

    for micros in (0..4000).step_by(100) {
        let invalidating = here.invalidate("room", &RECORDED);
        let _ = tokio::time::timeout(Duration::from_micros(micros), invalidating).await;

        let options = PATIENT.timeout(ms(900));
        release(there.acquire("room", &options).await.expect("it is released")).await;
    }
}

async fn kept_values_are_dropped(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_is_done());
    let values = async || {
        let locked = call(locks.clone(), LOCKED.keep(ms(4000)), work.clone()).await;
        let local = call(locks.clone(), LOCAL.keep(ms(4000)), work.clone()).await;
        [locked, local].map(|value| value.expect("no error"))
    };
    assert_eq!(values().await, [1, 2]);

    locks.invalidate("hall", &LOCAL).await.expect("no failure");
    assert_eq!(values().await, [1, 2]);

    sleep(ms(2000)).await;
    locks.invalidate("room", &LOCAL).await.expect("no failure");
    assert_eq!(values().await, [3, 4]);

    sleep(ms(3000)).await;
    assert_eq!(values().await, [3, 4], "the expiry of the old values does not end the new ones");
}

async fn later_callers_share_a_new_computation(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_waits());
    let options = LOCAL.keep(HOUR);
    let first = calling(&locks, options, &work);
    let waiting = calling(&locks, options, &work);

    locks.invalidate("room", &options).await.expect("no failure");
    let later = [(); 2].map(|()| calling(&locks, options, &work));
    work.let_go();

    assert_eq!(first.await.ok(), Some(1));
    assert_eq!(waiting.await.ok(), Some(1), "it had joined before");
    assert_eq!(sorted(&all(later).await).0, [2; 2]);
    assert_eq!(call(locks, options, work).await.ok(), Some(2), "only the new value is kept");
}

async fn earlier_waiter_takes_over_from_a_dropped_leader(store: TestStore) {
    let (locks, work) = (store.manager().await, Work::that_waits());
    let first = calling(&locks, LOCAL, &work);
    let waiting = tokio::spawn(all([(); 3].map(|()| calling(&locks, LOCAL, &work))));
    sleep(ms(10)).await;

    locks.invalidate("room", &LOCAL).await.expect("no failure");
    drop(first);
    work.let_go();

    let outcomes = tokio::time::timeout(ms(10), waiting).await.expect("they are woken");
    assert_eq!(sorted(&outcomes.expect("no panic")).0, [2; 3]);
}

async fn quorum_has_no_record_to_delete(store: TestStore) {
    let error = store.manager().await.invalidate("room", &RECORDED).await.expect_err("it has none");

    let LockError::Backend { source, .. } = &error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Configuration);
}

async fn outage_is_an_error() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("it is valid");
    let work = Work::that_is_done();
    assert_eq!(value(&locks, &work).await, 1);

    store.fail();
    let error = locks.invalidate("room", &RECORDED.lock(ONCE)).await.expect_err("it is down");
    assert!(error.is_retryable(), "{error}");

    store.recover();
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}

async fn refused_deletion_is_an_error() {
    let server = RedisServer::start();
    let proxy = Proxy::with_rule(server.port(), |command, _| match command.first() {
        Some(name) if name == "DEL" => Verdict::Refuse("NOPERM this user may not run DEL"),
        _ => Verdict::Pass,
    });
    let (locks, work) = (connect_through(&server, &proxy).await, Work::that_is_done());
    assert_eq!(value(&locks, &work).await, 1);

    let error = locks.invalidate("room", &RECORDED).await.expect_err("it is refused");
    assert!(matches!(error, LockError::Backend { .. }), "{error}");
    release(locks.acquire("room", &PATIENT.timeout(ms(900))).await.expect("it is free")).await;
}

async fn unanswered_deletion_is_an_error() {
    let (_server, proxy, locks) = behind_proxy().await;
    let work = Work::that_is_done();
    assert_eq!(value(&locks, &work).await, 1);

    proxy.swallow_replies_from("room:{room}:result");
    let error = locks.invalidate("room", &RECORDED).await.expect_err("it has no reply");
    assert!(error.is_retryable(), "{error}");

    proxy.pass();
    locks.invalidate("room", &RECORDED).await.expect("no failure");
    assert_eq!(value(&locks, &work).await, 2);
}
