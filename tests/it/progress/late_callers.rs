//! Callers that are polled later than one attempt after each wake-up.

use std::{convert::Infallible, pin::pin, time::Duration};

use cache_lock::{BackendErrorKind, LockError, SingleFlight};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::{poll_once, slowly},
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, release},
    timing::HEAD_START,
};

simulated! {
    without_quorum: late_caller_gets_one_of_many_free_permits;
    each_store: late_callers_under_join_all_succeed, parked_leader_gives_up_its_flight;
[redis]: second_leader_gets_value_without_lock, set_that_misses_its_turn_is_stalled;
}

const DELAYS: [Duration; 3] = [ms(1300), ms(2000), ms(3000)];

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
    let call =
        |value| locks.single_flight("room", &options, async move || Ok::<u32, Infallible>(value));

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
            Ok::<_, Infallible>(Instant::now())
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
