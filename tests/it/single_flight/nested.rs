//! Flights inside of locks and of each other.

use cache_lock::{LockError, LockGuard, LockManager, SingleFlightError, single_flight::Kind};
use test_support::wait_until;

use super::{LOCAL, LOCKED, Outcome, PATIENT, RECORDED, SingleFlight, Work, call};
use crate::common::store::{TestStore, on_each_store};

on_each_store!(
    local_flight_takes_no_lock;
    without_quorum:
    caller_that_would_wait_for_itself_fails_at_once,
    flights_inside_of_other_locks,
    error_names_the_cycle,
);

fn is_nested(outcome: &Outcome) -> bool {
    matches!(outcome, Err(SingleFlightError::Lock(LockError::Nested { .. })))
}

async fn in_itself<K: Kind<usize>>(locks: &LockManager, options: SingleFlight<K>) {
    let work = Work::that_is_done();
    let outcome = locks.single_flight("room", &options, || async {
        let inner = call(locks.clone(), options, work.clone()).await;
        assert!(is_nested(&inner), "{inner:?}");
        Ok(7)
    });
    let outcome: Outcome = outcome.await;
    assert_eq!(outcome.ok(), Some(7));
    assert_eq!(work.begun(), 0);
}

async fn caller_that_would_wait_for_itself_fails_at_once(store: TestStore) {
    let locks = store.manager().await;
    in_itself(&locks, LOCAL).await;
    in_itself(&locks, LOCKED).await;
    in_itself(&locks, RECORDED).await;
    // After the nesting errors, the key is usable again.
    let work = Work::that_is_done();
    assert_eq!(call(locks.clone(), LOCAL, work.clone()).await.ok(), Some(1));

    // Another caller of this process waits for the lock that this body holds, and the flight must
    // not wait for that caller.
    let body = async |_: &LockGuard| {
        let waiting = tokio::spawn(call(locks.clone(), LOCKED, work.clone()));
        wait_until("it waits", || locks.in_hand().flights == 1);
        let outcome = call(locks.clone(), LOCKED, work.clone()).await;
        waiting.abort();
        outcome
    };
    let outcome = locks.run("room", &PATIENT, body).await.expect("it is free");
    assert!(is_nested(&outcome), "{outcome:?}");
    assert!(format!("{outcome:?}").contains("cycle `room` -> `room`;"), "{outcome:?}");
}

async fn error_names_the_cycle(store: TestStore) {
    async fn check<K: Kind<usize>>(locks: &LockManager, options: SingleFlight<K>) {
        let again = async || call(locks.clone(), options, Work::that_is_done()).await;
        let floor = async || locks.single_flight("floor", &LOCAL, again).await;
        let house = async || locks.single_flight("house", &LOCKED, floor).await;
        let room = async || locks.single_flight("room", &options, house).await;

        let direct = locks.single_flight("room", &options, again).await;
        let direct = format!("{direct:?}");
        assert!(direct.contains("cycle `room` -> `room`;"), "{direct}");
        assert!(!direct.contains("reentrant"), "{direct}");

        let indirect = Box::pin(locks.single_flight("street", &LOCKED, room)).await;
        let indirect = format!("{indirect:?}");
        assert!(indirect.contains("cycle `room` -> `house` -> `floor` -> `room`;"), "{indirect}");
    }

    let locks = store.manager().await;
    Box::pin(check(&locks, LOCAL)).await;
    Box::pin(check(&locks, LOCKED)).await;
    Box::pin(check(&locks, RECORDED)).await;
}

async fn local_flight_takes_no_lock(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    let body = async |_: &LockGuard| call(locks.clone(), LOCAL, work.clone()).await;
    let outcome = locks.run("room", &PATIENT, body).await.expect("it is free");
    assert_eq!(outcome.ok(), Some(1));
}

async fn flights_inside_of_other_locks(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    let body = async |_: &LockGuard| call(locks.clone(), RECORDED, work.clone()).await;
    let outcome = locks.run("house", &PATIENT, body).await.expect("it is free");
    assert_eq!(outcome.ok(), Some(1));
    let outer = locks.single_flight("house", &RECORDED, || async {
        call(locks.clone(), RECORDED, work.clone()).await.map_err(|_| super::Failed(0))
    });
    assert_eq!(outer.await.ok(), Some(1));
    assert_eq!(work.begun(), 1);
}
