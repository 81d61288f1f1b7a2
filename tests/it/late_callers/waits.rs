//! Callers that are polled later than one attempt after each wake-up.

use std::{pin::pin, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockOptions, SingleFlight};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::{poll_once, slowly},
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
    timing::HEAD_START,
};

simulated! {
    without_quorum: #[cfg(feature = "heavy")] late_caller_gets_one_of_many_free_permits;
    each_store:
        late_callers_under_join_all_succeed,
        parked_leader_gives_up_its_flight,
        #[cfg(feature = "heavy")] late_caller_of_an_unused_key_meets_no_contention;
    with_requests: late_caller_reports_a_rival_that_came_after_its_missed_offer;
    [redis]: second_leader_gets_value_without_lock, set_that_misses_its_turn_is_stalled;
}

const DELAYS: [Duration; 3] = [ms(1300), ms(2000), ms(3000)];

#[cfg(feature = "heavy")]
async fn late_caller_gets_one_of_many_free_permits(store: TestStore) {
    let locks = store.manager().await;
    let other = locks.clone();
    tokio::spawn(async move {
        loop {
            let _permit = other.acquire_permit("room", 100, &PATIENT).await.expect("many are free");
            sleep(ms(20)).await;
        }
    });

    for delay in DELAYS {
        let start = Instant::now();
        let permit = slowly(delay, locks.acquire_permit("room", 100, &PATIENT)).await;
        drop(permit.expect("many are free"));

        // The first offer shows that the caller is slow, and the second waits for it.
        assert!(start.elapsed() < 2 * delay + ms(50), "{:?}", start.elapsed());
    }
}

async fn late_callers_under_join_all_succeed(store: TestStore) {
    let locks = store.manager().await;

    for delay in DELAYS {
        for callers in [2, 8] {
            let call = async |_| locks.acquire("room", &PATIENT).await.map(drop);
            let results = slowly(delay, join_all((0..callers).map(call))).await;

            assert!(results.iter().all(Result::is_ok), "{delay:?}: {results:?}");
        }
    }
}

async fn parked_leader_gives_up_its_flight(store: TestStore) {
    let locks = store.manager().await;
    let options = SingleFlight::new().lock(PATIENT);
    let call = |value| locks.single_flight("room", &options, async move || Ok::<u32, !>(value));

    let holder = locks.acquire("room", &PATIENT).await.expect("free");
    let mut parked = pin!(call(1));
    assert!(poll_once(parked.as_mut()).await.is_none());
    release(holder).await;

    let start = Instant::now();
    assert_eq!(call(2).await.expect("it takes the lead"), 2);
    assert!(start.elapsed() <= HEAD_START + ms(20), "{:?}", start.elapsed());
    assert_eq!(parked.await.expect("it shares the value"), 2);
}

async fn set_that_misses_its_turn_is_stalled(store: TestStore) {
    let locks = store.manager().await;
    let options = PATIENT.timeout(ms(50));

    let error = slowly(ms(3000), locks.acquire_all(["room", "seat"], &options))
        .await
        .expect_err("too late");
    let LockError::Backend { source, .. } = &error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Stalled, "{error}");
}

async fn second_leader_gets_value_without_lock(store: TestStore) {
    let locks = store.manager().await;
    let options = SingleFlight::new().lock(PATIENT);
    let call = || {
        locks.single_flight("room", &options, async || {
            sleep(ms(500)).await;
            Ok::<_, !>(Instant::now())
        })
    };

    // The first caller loses the lead, but still gets the lock.
    let mut first = pin!(call());
    assert!(poll_once(first.as_mut()).await.is_none());
    sleep(HEAD_START + ms(15)).await;
    assert!(poll_once(first.as_mut()).await.is_none());

    let elsewhere = store.manager().await;
    let (first, second, _next_holder) =
        tokio::join!(biased; first, call(), elsewhere.acquire("room", &PATIENT));

    let computed = first.expect("it computes");
    assert_eq!(second.expect("it shares the value"), computed);
    assert!(computed.elapsed() < ms(20), "{:?}", computed.elapsed());
}

/// With `skip_if_locked`, contention would skip the job. The caller's offers end before it is polled,
/// and its timeout falls on each step between two of them.
#[cfg(feature = "heavy")]
async fn late_caller_of_an_unused_key_meets_no_contention(store: TestStore) {
    let locks = store.manager().await;

    // The second offer lasts for a third of the lease.
    let mut calls = Vec::from_iter((1660..1700).map(|timeout| (ms(1000), ms(timeout))));
    calls.extend((660..690).map(|delay| (ms(delay), ms(2 * delay))));

    let call = async |(number, (delay, timeout)): (usize, (Duration, Duration))| {
        sleep(ms(7) * number as u32).await;
        let options = LockOptions::new().timeout(timeout).expire(ms(2000));
        let key = format!("job:{number}");

        let result = match number % 4 {
            _ if store.is_quorum() => slowly(delay, locks.acquire(key, &options)).await.map(drop),
            0 => slowly(delay, locks.acquire(key, &options)).await.map(drop),
            1 => slowly(delay, locks.acquire_unfenced(key, &options)).await.map(drop),
            2 => slowly(delay, locks.acquire_permit(key, 1, &options)).await.map(drop),
            _ => slowly(delay, locks.acquire_read(key, &options)).await.map(drop),
        };
        result.is_err_and(|error| error.is_contended()).then_some((number % 4, delay, timeout))
    };

    let calls = calls.iter().flat_map(|call| [*call; 4]).enumerate();
    let skipped = Vec::from_iter(join_all(calls.map(call)).await.into_iter().flatten());
    assert!(skipped.is_empty(), "{skipped:?}");
}

async fn late_caller_reports_a_rival_that_came_after_its_missed_offer(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let options = LockOptions::new().timeout(ms(6000)).expire(ms(2000));

    let rival = async {
        sleep(ms(1660)).await;
        there.acquire("job", &options).await.expect("the late caller misses its offer")
    };
    let (late, _held) =
        tokio::join!(biased; slowly(ms(1000), here.acquire("job", &options)), rival);

    assert!(late.as_ref().is_err_and(LockError::is_contended), "{late:?}");
}
