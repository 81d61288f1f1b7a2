//! The lock delay: the lock of a body that was cut off stays held for one more second.

use std::{assert_matches, future::pending, panic::AssertUnwindSafe, time::Duration};

use cache_lock::{
    LockError, LockGuard, LockManager, LockOptions, LostReason, OnDrop, SingleFlight, cache_lock,
};
use futures_util::FutureExt as _;
use test_support::{LONG_LEASE, Proxy, RedisServer};
use tokio::time::{Instant, sleep, timeout};

use crate::common::{
    log::Log,
    poll::poll_once,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, loss, release},
    timing::{SECOND, assert_within, warm_manager},
    waiters::wait_until_idle,
};

simulated! {
    each_store:
        dropped_body_keeps_its_lock_for_a_second,
        cancel_releases_at_once,
        local_waiter_gets_the_lock_after_the_delay,
        short_waits_behind_a_local_waiter_are_contended,
        delay_outlasts_a_short_lease,
        dropped_term_keeps_its_lock_for_a_second,
        delay_ends_before_a_lease_that_cannot_be_renewed,
        dropped_reentrant_body_delays_the_release_of_its_caller,
        body_is_delayed_only_for_the_panic_of_other_code,
        shutdown_leaves_the_delay_of_a_cancelled_body_to_the_server,
        shutdown_and_drain_leave_a_running_delay_to_the_server,
        parked_body_has_its_delay_after_a_shutdown,
        minimum_hold_and_delay_both_apply;
    without_quorum:
        other_holders_have_no_delay,
        set_that_has_lost_a_key_delays_the_others;
    [redis]:
        waiting_caller_has_no_delay,
        #[cfg(feature = "heavy")] other_process_has_its_turn_after_a_delay;
    alone:
        exit_during_the_delay_leaves_no_lease,
        failed_delay_is_no_failed_minimum_hold;
}

/// The time of a hand-off. The manager of the dropped body first yields for 100 ms.
const HAND_OFF: Duration = ms(130);

/// Calls a function with these arguments of the attribute, and drops the call while its body waits.
macro_rules! disconnect {
    ($locks:expr, $($arguments:tt)+) => {{
        #[cache_lock(prefix = "job", $($arguments)+)]
        async fn hang(items: Vec<u8>) -> Result<Vec<u8>, LockError> {
            pending::<()>().await;
            Ok(items)
        }

        cut_off($locks.scope(hang(vec![1]))).await;
    }};
}

async fn cut_off(call: impl Future) {
    assert!(timeout(ms(50), call).await.is_err(), "the call has ended");
}

async fn hang(_: &LockGuard) {
    pending().await
}

/// How long the next caller waits for a key.
async fn wait_for(locks: &LockManager, key: &str) -> Duration {
    let guard = locks.acquire(key, &PATIENT).await.expect("it is released");
    let waited = guard.waited();

    release(guard).await;

    // The manager of the dropped body may still be yielding.
    sleep(HAND_OFF).await;
    waited
}

#[track_caller]
fn assert_delayed(waited: Duration) {
    assert_within(waited, SECOND..=SECOND + HAND_OFF);
}

#[track_caller]
fn assert_not_delayed(waited: Duration) {
    assert_within(waited, Duration::ZERO..=HAND_OFF);
}

async fn dropped_body_keeps_its_lock_for_a_second(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    disconnect!(here, key = "1");
    assert_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", on_drop = "delay");
    assert_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", on_lost = "finish");
    assert_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", release = "background");
    assert_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", retain = "100ms");
    assert_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", combine = items);
    assert_delayed(wait_for(&there, "job:1").await);

    for key in ["job:1", "job:2"] {
        disconnect!(here, keys = [1, 2]);
        assert_delayed(wait_for(&there, key).await);
    }

    let body = async |lock: &LockGuard| (lock.token(), hang(lock).await);
    cut_off(here.run("job:1", &PATIENT, body)).await;
    assert_delayed(wait_for(&there, "job:1").await);

    wait_until_idle(&here).await;
    assert_eq!(here.stats().lost, 0);
}

async fn cancel_releases_at_once(store: TestStore) {
    const CANCEL: LockOptions = PATIENT.on_drop(OnDrop::Cancel);
    let builder = LockManager::builder().expire(LONG_LEASE).options_for("price", CANCEL);
    let here = store.build(builder).await;
    let there = warm_manager(&store).await;

    disconnect!(here, key = "1", on_drop = "cancel");
    assert_not_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", options = CANCEL);
    assert_not_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", combine = items, on_drop = "cancel");
    assert_not_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, keys = [1, 2], on_drop = "cancel");
    assert_not_delayed(wait_for(&there, "job:2").await);

    cut_off(here.run("job:1", &CANCEL, hang)).await;
    assert_not_delayed(wait_for(&there, "job:1").await);
    cut_off(here.run("price:1", &PATIENT, hang)).await;
    assert_not_delayed(wait_for(&there, "price:1").await);

    disconnect!(here, key = "1", options = CANCEL, on_drop = "delay");
    assert_delayed(wait_for(&there, "job:1").await);
}

async fn local_waiter_gets_the_lock_after_the_delay(store: TestStore) {
    let locks = warm_manager(&store).await;

    let dropped = cut_off(locks.run("job", &PATIENT, hang));
    let ((), waited) = tokio::join!(biased; dropped, wait_for(&locks, "job"));
    assert_delayed(waited - ms(50));
}

async fn short_waits_behind_a_local_waiter_are_contended(store: TestStore) {
    let locks = warm_manager(&store).await;

    for limit in [Duration::ZERO, ms(50), ms(500)] {
        cut_off(locks.run("job", &PATIENT, hang)).await;
        sleep(ms(50)).await;

        let short_wait = async {
            let start = Instant::now();
            let refused = locks.acquire("job", &PATIENT.timeout(limit)).await;
            assert_matches!(refused, Err(LockError::Contended { .. }));
            assert_within(start.elapsed(), limit..=limit + ms(30));
        };
        let (waited, ()) = tokio::join!(biased; wait_for(&locks, "job"), short_wait);
        assert_delayed(waited + ms(50));
    }
}

async fn delay_outlasts_a_short_lease(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    cut_off(here.run("job", &PATIENT.expire(ms(200)), hang)).await;
    assert_delayed(wait_for(&there, "job").await);
    assert_eq!(here.stats().lost, 0);
}

async fn delay_ends_before_a_lease_that_cannot_be_renewed(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    cut_off(here.run("job", &PATIENT.expire(ms(550)).renew(false), hang)).await;
    assert_within(wait_for(&there, "job").await, ms(480)..=ms(500) + HAND_OFF);
    assert_eq!(here.stats().lost, 0);
}

async fn dropped_reentrant_body_delays_the_release_of_its_caller(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let again = PATIENT.reentrant(true);

    for (inner, is_delayed) in [(again, true), (again.on_drop(OnDrop::Cancel), false)] {
        let outer = async |_: &LockGuard| cut_off(here.run("job", &inner, hang)).await;
        here.run("job", &again, outer).await.expect("it is free");

        let waited = wait_for(&there, "job").await;
        if is_delayed { assert_delayed(waited) } else { assert_not_delayed(waited) }
    }
}

async fn body_is_delayed_only_for_the_panic_of_other_code(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let panic_later = async || {
        sleep(ms(50)).await;
        panic!("on purpose");
    };

    let own = here.run("job", &PATIENT, async |_| panic_later().await);
    assert!(AssertUnwindSafe(own).catch_unwind().await.is_err());
    assert_not_delayed(wait_for(&there, "job").await);

    let beside = async { tokio::join!(biased; here.run("job", &PATIENT, hang), panic_later()) };
    assert!(AssertUnwindSafe(beside).catch_unwind().await.is_err());
    assert_delayed(wait_for(&there, "job").await);
}

async fn other_holders_have_no_delay(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    disconnect!(here, key = "1", read);
    assert_not_delayed(wait_for(&there, "job:1").await);
    disconnect!(here, key = "1", permits = 1);
    assert_not_delayed(wait_for(&there, "job:1").await);

    let flight = SingleFlight::new();
    cut_off(here.single_flight("job:1", &flight, async || pending::<Result<(), ()>>().await)).await;
    assert_not_delayed(wait_for(&there, "job:1").await);

    cut_off(async { hang(&here.lock("job:1").await.expect("it is free")).await }).await;
    assert_not_delayed(wait_for(&there, "job:1").await);
}

async fn waiting_caller_has_no_delay(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    // The lock is granted, but the call is not polled again, so its body never starts.
    let mut call = Box::pin(here.run("job", &PATIENT, hang));
    assert!(poll_once(call.as_mut()).await.is_none());
    sleep(ms(10)).await;
    assert_eq!(store.records(), 1);

    drop(call);
    assert_not_delayed(wait_for(&there, "job").await);
}

async fn dropped_term_keeps_its_lock_for_a_second(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    cut_off(here.lead::<()>("job", &PATIENT, async |_| pending().await)).await;
    assert_delayed(wait_for(&there, "job").await);

    let options = PATIENT.on_drop(OnDrop::Cancel);
    cut_off(here.lead::<()>("job", &options, async |_| pending().await)).await;
    assert_not_delayed(wait_for(&there, "job").await);
}

async fn set_that_has_lost_a_key_delays_the_others(store: TestStore) {
    #[cache_lock(prefix = "job", keys = [1, 2], with = locks, options = PATIENT)]
    async fn both(locks: &LockManager) -> Result<(), LockError> {
        locks.force_release("job:1").await?;
        pending().await
    }

    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    let error = both(&here).await.expect_err("it is cancelled");
    assert_eq!(loss(&error), Some(LostReason::Gone));
    assert_within(wait_for(&there, "job:2").await, ms(990)..=SECOND + HAND_OFF);
}

async fn shutdown_leaves_the_delay_of_a_cancelled_body_to_the_server(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    let shutdown = async {
        sleep(ms(50)).await;
        let began = Instant::now();
        let (ended, waited) = tokio::join!(biased; here.shutdown().map(|()| began.elapsed()), wait_for(&there, "job"));
        assert_not_delayed(ended);
        assert_delayed(waited);
    };

    let (outcome, ()) = tokio::join!(biased; here.run("job", &PATIENT, hang), shutdown);
    assert_eq!(loss(&outcome.expect_err("it is cancelled")), Some(LostReason::ShutDown));
}

async fn shutdown_and_drain_leave_a_running_delay_to_the_server(store: TestStore) {
    let there = warm_manager(&store).await;

    for grace in [None, Some(Duration::ZERO), Some(10 * SECOND)] {
        let locks = warm_manager(&store).await;
        cut_off(locks.run("job", &PATIENT, hang)).await;

        let began = Instant::now();
        match grace {
            Some(grace) => assert_eq!(locks.drain(grace).await, 0, "no body is running"),
            None => locks.shutdown().await,
        }

        assert_not_delayed(began.elapsed());
        assert_delayed(began.elapsed() + wait_for(&there, "job").await);
        assert_eq!(locks.stats().lost, 0);
    }
}

async fn parked_body_has_its_delay_after_a_shutdown(store: TestStore) {
    let here = store.build(LockManager::builder().attempt_timeout(ms(100))).await;
    let there = warm_manager(&store).await;

    let mut parked = Box::pin(here.run("job", &PATIENT, hang));
    cut_off(&mut parked).await;

    let began = Instant::now();
    here.shutdown().await;
    assert_within(began.elapsed(), ms(100)..=ms(100) + HAND_OFF);
    assert_delayed(began.elapsed() + wait_for(&there, "job").await);
}

async fn exit_during_the_delay_leaves_no_lease() {
    let server = RedisServer::start();
    let path = Proxy::start(server.port());
    let here = LockManager::connect(&server.url_through(path.port())).await.expect("it runs");
    let there = LockManager::connect(&server.url()).await.expect("it runs");

    cut_off(here.run("job", &PATIENT, hang)).await;
    sleep(ms(10)).await;
    path.refuse();

    assert_delayed(ms(10) + wait_for(&there, "job").await);
}

async fn failed_delay_is_no_failed_minimum_hold() {
    let log = Log::record();
    let server = RedisServer::start();
    let path = Proxy::start(server.port());
    let here = LockManager::connect(&server.url_through(path.port())).await.expect("it runs");

    cut_off(here.run("job", &PATIENT, async |lock| (path.refuse(), hang(lock).await))).await;
    here.drain(ms(500)).await;
    assert_eq!(log.matching(|record| record.field("warning") == "\"not_kept\"").len(), 0);
    assert_eq!(log.matching(|record| record.field("warning") == "\"not_released\"").len(), 1);
}

async fn minimum_hold_and_delay_both_apply(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    cut_off(here.run("job", &PATIENT.hold_at_least(ms(300)), hang)).await;
    assert_delayed(wait_for(&there, "job").await);

    // The lease would end during a delay, so the request to keep the lock is sent at once.
    let job = PATIENT.hold_at_least(3 * SECOND).expire(ms(200)).renew(false);
    cut_off(here.run("job", &job, hang)).await;
    assert_within(wait_for(&there, "job").await, ms(2950)..=3 * SECOND + HAND_OFF);
}

#[cfg(feature = "heavy")]
async fn other_process_has_its_turn_after_a_delay(store: TestStore) {
    let (here, there) = (warm_manager(&store).await, warm_manager(&store).await);
    let impatient = async {
        loop {
            let _ = timeout(ms(10), here.run("job", &PATIENT, hang)).await;
        }
    };

    let patient = async {
        for _ in 0..20 {
            sleep(ms(230)).await;
            let waited = wait_for(&there, "job").await;
            assert!(waited <= SECOND + HAND_OFF, "{waited:?}");
        }
    };
    tokio::select! { biased; () = patient => {}, () = impatient => {} }
}
