//! Which calls `max_waiters` counts and refuses.

use std::{assert_matches, fmt::Debug, ops::ControlFlow, time::Duration};

use cache_lock::{Contention, LockError, LockManager, LockOptions, SingleFlight, cache_lock};
use futures_util::future::join_all;
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    waiters::wait_until_idle,
};

simulated! {
    each_store:
        call_counts_until_it_has_the_lock_or_is_dropped,
        parked_call_counts_only_until_its_timeout,
        set_is_refused_at_a_full_key_and_keeps_no_lock;
    [redis]:
        calls_without_a_limit_or_a_wait_are_not_counted,
        limit_is_at_least_the_number_of_permits,
        inherited_limit_does_not_refuse_the_exempt_calls,
        reentrant_call_passes_a_full_queue,
        drain_is_reported_before_the_limit;
    [memory]: invalid_limit_is_an_error, huge_range_is_an_invalid_set;
}

const ONE: LockOptions = PATIENT.max_waiters(1);

/// Starts a call that holds `room` for a second.
async fn start(locks: &LockManager, options: LockOptions) -> JoinHandle<Result<(), LockError>> {
    let locks = locks.clone();
    let call = tokio::spawn(async move {
        let _guard = locks.acquire("room", &options).await?;
        sleep(ms(1000)).await;
        Ok(())
    });

    sleep(ms(50)).await;
    call
}

#[track_caller]
fn assert_refused<T: Debug>(result: Result<T, LockError>, limit: u16) {
    let error = result.expect_err("the queue is full");

    assert_matches!(error, LockError::Contended { cause, .. } if cause == Contention::MaxWaiters(limit),
        "{error}");
    let message = format!("the limit is {limit} (`max_waiters`, or `permits`");
    assert!(error.to_string().contains(&message), "{error}");
    assert!(error.is_retryable() && !error.may_have_taken_effect());
}

#[cache_lock(prefix = "room", max_waiters = 1)]
async fn limited() -> Result<(), LockError> {
    Ok(())
}

async fn call_counts_until_it_has_the_lock_or_is_dropped(store: TestStore) {
    let locks = store.manager().await;
    let holder = start(&locks, ONE).await;
    let dropped = start(&locks, ONE).await;
    assert_refused(locks.scope(limited()).await, 1);
    assert_eq!(locks.stats().contended, 1);

    let elsewhere = start(&store.manager().await, ONE).await;
    dropped.abort();
    dropped.await.expect_err("it was still waiting");

    for call in [holder, elsewhere, start(&locks, ONE).await] {
        call.await.expect("no panic").expect("it was admitted");
    }
    wait_until_idle(&locks).await;
}

async fn parked_call_counts_only_until_its_timeout(store: TestStore) {
    let locks = store.manager().await;
    start(&locks, ONE).await;
    let short = ONE.timeout(ms(3000));
    let mut parked = Box::pin(locks.acquire("room", &short));
    assert_pending(&mut parked);

    sleep(ms(2999)).await;
    assert_refused(locks.acquire("room", &ONE).await, 1);
    sleep(ms(1)).await;
    let _held = locks.acquire("room", &ONE).await.expect("the key is open again");

    // Its drop must not free another call's place.
    start(&locks, ONE).await;
    drop(parked);
    assert_refused(locks.acquire("room", &ONE).await, 1);
}

async fn set_is_refused_at_a_full_key_and_keeps_no_lock(store: TestStore) {
    let locks = store.manager().await;
    start(&locks, ONE).await;
    start(&locks, ONE).await;

    assert_refused(locks.acquire_all(["desk", "room", "seat"], &ONE).await, 1);
    locks.acquire_all(["desk", "seat"], &ONE).await.map(drop).expect("they are free");
}

async fn calls_without_a_limit_or_a_wait_are_not_counted(store: TestStore) {
    let locks = store.manager().await;
    let once = ONE.timeout(Duration::ZERO);
    let mut single_try = Box::pin(locks.acquire("room", &once));
    assert_pending(&mut single_try);

    let calls =
        [start(&locks, PATIENT).await, start(&locks, ONE).await, start(&locks, PATIENT).await];
    drop(single_try);

    let tried = locks.acquire("room", &once).await;
    assert_matches!(tried, Err(LockError::Contended { cause: Contention::Holder, .. }));
    for call in calls {
        call.await.expect("no panic").expect("it was admitted");
    }
}

async fn limit_is_at_least_the_number_of_permits(store: TestStore) {
    let locks = store.manager().await;
    let mut permits = join_all((0..4).map(|_| locks.acquire_permit("room", 3, &ONE))).await;

    assert_refused(permits.remove(3), 3);
    assert!(permits.iter().all(Result::is_ok), "{permits:?}");
}

#[cache_lock(prefix = "room", key = "", skip_if_locked, timeout = "1m", options = options)]
async fn job(options: LockOptions) -> Result<Option<()>, LockError> {
    Ok(Some(()))
}

async fn inherited_limit_does_not_refuse_the_exempt_calls(store: TestStore) {
    let locks = store.build(LockManager::builder().options_for("room", ONE)).await;
    let _holder = locks.lock("room").await.expect("it is free");
    start(&locks, PATIENT).await;
    assert_refused(locks.lock("room").await, 1);

    let flight = SingleFlight::new().lock(ONE);
    let any_end = async {
        tokio::select! {
            _ = locks.scope(job(ONE)) => "a job with options",
            _ = locks.scope(job(PATIENT)) => "a job",
            _ = locks.acquire_read("room", &PATIENT) => "a reader",
            _ = locks.single_flight("room", &flight, async || Ok::<_, !>(1)) => "a flight",
            _ = locks.lead("room", &ONE, async |_| ControlFlow::Break(())) => "a candidate",
        }
    };

    timeout(ms(5000), any_end).await.expect_err("each of them waits");
    assert_eq!(locks.stats().contended, 1);
}

async fn reentrant_call_passes_a_full_queue(store: TestStore) {
    let locks = store.manager().await;
    let options = ONE.reentrant(true);

    let outer = locks.run("room", &options, async |_| {
        start(&locks, ONE).await;
        locks.run("room", &options, async |_| 7).await
    });
    assert_matches!(outer.await, Ok(Ok(7)));
}

async fn drain_is_reported_before_the_limit(store: TestStore) {
    let locks = store.manager().await;
    start(&locks, ONE).await;
    let waiter = start(&locks, ONE).await;

    let (_, late) = tokio::join!(biased; locks.drain(ms(5000)), locks.acquire("room", &ONE));
    assert_matches!(late, Err(LockError::ShutDown));
    assert_matches!(waiter.await, Ok(Err(LockError::ShutDown)));
}

async fn invalid_limit_is_an_error(store: TestStore) {
    let locks = store.manager().await;

    for limit in [0, 65_536] {
        let error = locks.acquire("room", &PATIENT.max_waiters(limit)).await.expect_err("invalid");
        assert!(error.to_string().contains("from 1 to 65535"), "{error}");
    }

    let reader = locks.acquire_read("room", &ONE).await;
    assert_matches!(reader, Err(LockError::InvalidOption { option: "max_waiters", .. }));
}

#[cache_lock(prefix = "seat", keys = from..=to)]
async fn book(from: u32, to: u32) -> Result<(), LockError> {
    Ok(())
}

async fn huge_range_is_an_invalid_set(store: TestStore) {
    let locks = store.manager().await;
    let seat = |number: u32| format!("seat:{number}");

    let by_attribute = locks.scope(book(0, u32::MAX)).await;
    let by_method = locks.acquire_all((0..=u32::MAX).map(seat), &PATIENT).await.map(drop);
    for result in [by_attribute, by_method] {
        assert_matches!(result, Err(LockError::InvalidSet { locks: 1001.., .. }));
    }

    let repeated = (0..25_000).map(|number| seat(number / 25));
    assert_eq!(locks.acquire_all(repeated, &PATIENT).await.expect("few are distinct").len(), 1000);
}
