//! Callers that are cancelled, bodies that fail, and locks that are lost.

use std::{assert_matches, time::Duration};

use cache_lock::{LostReason, OnLost};
use test_support::wait_until;
use tokio::time::{Instant, sleep};

use super::*;
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{loss, on_each_store},
    timing::validity,
};

on_each_store!(
    body_is_cancelled_with_its_last_caller,
    last_caller_cancels_the_body_without_its_runtime,
    lone_call_gets_the_error_or_the_panic,
    wrong_number_of_results_fails_all,
    shutdown_refuses_waiting_calls,
    settings_that_contradict_a_group_are_refused
);

simulated! {
    each_store:
        call_that_leaves_before_its_group_is_not_processed,
        started_group_outlasts_timeouts_and_dropped_callers,
        failure_of_a_shared_body_is_logged_and_reaches_no_caller,
        last_caller_of_a_shared_body_does_not_get_its_error,
        loss_reaches_the_whole_group;
}

const BRIEF: LockOptions = PATIENT.timeout(Duration::from_millis(300));

#[track_caller]
fn assert_group_failed(sold: Sold, text: &str) {
    let error = lock_error(sold);
    assert!(matches!(error, LockError::GroupFailed { .. }) && !error.is_retryable(), "{error}");
    assert!(
        error.to_string().contains(text) && error.to_string().contains("may have taken effect"),
        "{error}"
    );
}

async fn call_that_leaves_before_its_group_is_not_processed(store: TestStore) {
    let shop = Shop::open(&store).await;
    let holder = shop.hold().await;

    let start = Instant::now();
    let staying = shop.call(&[1]).await;
    let dropped = shop.call(&[2]).await;
    let parked = shop.call_with(BRIEF, &[3]).await;
    let polled = shop.call_with(BRIEF, &[4]).await;
    drop(dropped);
    assert!(lock_error(polled.await).is_contended());
    assert_eq!(start.elapsed(), ms(300));

    drop(holder);
    staying.await.expect("it is sold");
    assert_eq!(shop.groups(), [[1]], "the parked call's time has run out");

    // The parked call may get the free lock, like any caller that is polled late.
    let is_sold = parked.await.is_ok();
    assert_eq!(shop.groups().len(), 1 + usize::from(is_sold));
}

async fn started_group_outlasts_timeouts_and_dropped_callers(store: TestStore) {
    let shop = Shop::gated(&store).await;
    let calls = shop.group_of(PATIENT.timeout(Duration::from_secs(2)), &[1, 2]).await;
    let [first, second] = calls.try_into().expect("there are two");
    shop.wait_for_groups(1).await;

    first.abort();
    sleep(ms(2100)).await;
    shop.gate.add_permits(1);
    assert_eq!(second.await.expect("no panic").expect("it is sold"), [4]);
    assert_eq!(shop.groups(), [[1, 2]]);
}

async fn body_is_cancelled_with_its_last_caller(store: TestStore) {
    let shop = Shop::gated(&store).await;
    let calls = shop.group_of(PATIENT, &[1, 2]).await;
    shop.wait_for_groups(1).await;
    calls.iter().for_each(tokio::task::JoinHandle::abort);
    wait_until("the lock is released", || store.records() == 0);
    wait_until("the arguments are dropped", || Arc::strong_count(&shop) == 1);
}

/// A runtime that bridges from synchronous code runs no task between its calls of `block_on`.
async fn last_caller_cancels_the_body_without_its_runtime(store: TestStore) {
    let shop = Shop::gated(&store).await;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let idle = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let idle = idle.expect("it starts");
            idle.block_on(async {
                let call = shop.call(&[1]).await;
                tokio::select! {
                    _ = call => panic!("the gate is closed"),
                    () = shop.wait_for_groups(1) => {}
                }
            });
            assert_eq!(Arc::strong_count(&shop), 1, "the body is dropped with its caller");
            wait_until("the lock is released", || store.records() == 0);
        });
    });
}

async fn lone_call_gets_the_error_or_the_panic(store: TestStore) {
    let shop = Shop::open(&store).await;
    let failed = Arc::clone(&shop).sell(PATIENT, vec![1, FAILS]).await;
    assert_matches!(failed, Err(Error::OfBody));

    let panicked = tokio::spawn(shop.sell(PATIENT, vec![1, PANICS])).await;
    let payload = panicked.expect_err("it panics").into_panic();
    assert_eq!(payload.downcast_ref::<&str>(), Some(&"out of ink"));
    assert_eq!(store.records(), 0);
}

/// The failure may concern the item of another caller, and quote it.
async fn failure_of_a_shared_body_is_logged_and_reaches_no_caller(store: TestStore) {
    let log = Log::record();

    for (item, text, reason) in
        [(FAILS, "the database is gone", "returned an error"), (PANICS, "out of ink", "panicked")]
    {
        let shop = Shop::open(&store).await;
        for call in shop.group_of(PATIENT, &[1, item, 2]).await {
            let sold = call.await.expect("no panic");
            assert!(!format!("{sold:?}").contains(text), "{sold:?}");
            assert_group_failed(sold, reason);
        }

        let logged = log.matching(|record| record.field("error").contains(text));
        assert_matches!(&logged[..], [only] if only.level == tracing::Level::WARN, "{logged:?}");
    }
}

async fn last_caller_of_a_shared_body_does_not_get_its_error(store: TestStore) {
    let shop = Shop::gated(&store).await;
    let [gone, last] = shop.group_of(PATIENT, &[FAILS, 1]).await.try_into().expect("two");
    shop.wait_for_groups(1).await;
    gone.abort();
    gone.await.expect_err("it is cancelled");

    shop.gate.add_permits(1);
    assert_group_failed(last.await.expect("no panic"), "returned an error");
}

async fn wrong_number_of_results_fails_all(store: TestStore) {
    for call in Shop::open(&store).await.group_of(PATIENT, &[1, IS_SKIPPED]).await {
        assert_group_failed(call.await.expect("no panic"), "returned 1 for 2");
    }
}

async fn loss_reaches_the_whole_group(store: TestStore) {
    for on_lost in [OnLost::Cancel, OnLost::Finish] {
        let shop = Shop::gated(&store).await;
        let options = PATIENT.expire(Duration::from_secs(1)).renew(false).on_lost(on_lost);
        let calls = shop.group_of(options, &[1, 2]).await;
        shop.wait_for_groups(1).await;

        sleep(validity(ms(1000))).await;
        assert_eq!(shop.locks.in_hand().leases, 0, "the lease has ended");

        shop.gate.add_permits(1);
        for call in calls {
            match (on_lost, call.await.expect("no panic")) {
                (OnLost::Cancel, sold) => {
                    assert_eq!(loss(&lock_error(sold)), Some(LostReason::Expired))
                }
                (_, sold) => assert_eq!(sold.expect("it finishes").len(), 1),
            }
        }
    }
}

async fn shutdown_refuses_waiting_calls(store: TestStore) {
    for on_lost in [OnLost::Cancel, OnLost::Finish] {
        let shop = Shop::gated(&store).await;
        let running = shop.group_of(PATIENT.on_lost(on_lost), &[1]).await.remove(0);
        shop.wait_for_groups(1).await;
        let waiting = tokio::spawn(shop.call(&[2]).await);
        shop.locks.shutdown().await;
        assert_matches!(lock_error(waiting.await.expect("no panic")), LockError::ShutDown);
        assert_eq!(store.records(), usize::from(on_lost == OnLost::Finish));
        shop.gate.add_permits(1);
        assert_eq!(running.await.expect("no panic").is_ok(), on_lost == OnLost::Finish);
        assert_eq!((shop.groups(), store.records()), (vec![vec![1]], 0));
    }
}

async fn settings_that_contradict_a_group_are_refused(store: TestStore) {
    let shop = Shop::open(&store).await;
    for (options, text) in [
        (PATIENT.reentrant(true), "`reentrant` is set; it does not work with `combine`"),
        (
            PATIENT.hold_at_least(Duration::from_secs(1)),
            "`hold_at_least` is 1s; it does not work with `combine`",
        ),
    ] {
        let error = lock_error(Arc::clone(&shop).sell(options, vec![1]).await);
        assert!(
            matches!(error, LockError::InvalidOption { .. }) && error.to_string().contains(text),
            "{error}"
        );
    }
}

fn current_thread() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

#[test]
fn call_outside_a_runtime_is_refused() {
    let sold = pollster::block_on(Shop::new(LockManager::in_memory(), 1).sell(PATIENT, vec![1]));
    assert_matches!(lock_error(sold), LockError::NoRuntime);
}

#[test]
fn runtime_that_ends_fails_the_group() {
    let (shop, runtime) = (Shop::new(LockManager::in_memory(), 0), current_thread());
    let [call] = runtime.block_on(async {
        let call = shop.call(&[1]).await;
        shop.wait_for_groups(1).await;
        [call]
    });
    drop(runtime);
    assert_group_failed(pollster::block_on(call), "its runtime shuts down");
    assert_eq!(pollster::block_on(shop.locks.holder("stock")).expect("no failure"), None);
}

#[test]
fn body_whose_task_starts_after_a_shutdown_does_not_run() {
    let builder = LockManager::builder().attempt_timeout(Duration::from_millis(50));
    let locks = builder.in_memory(cache_lock::MemoryStore::new()).expect("the settings are valid");
    let (shop, runtime) = (Shop::new(locks, 1), current_thread());
    let call = {
        let _entered = runtime.enter();
        pollster::block_on(shop.call_with(PATIENT.on_lost(OnLost::Finish), &[1]))
    };
    pollster::block_on(shop.locks.shutdown());
    assert!(lock_error(runtime.block_on(call)).is_lost());
    assert!(shop.groups().is_empty());
}
