//! No caller waits for longer than its timeout.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, OnLost, SingleFlightError};
use test_support::{Data, eventually, wait_until};
use tokio::time::{Instant, sleep};

use super::{LOCAL, LOCKED, Outcome, PATIENT, RECORDED, Work, call, calling, is_contended};
use crate::common::{
    simulated::{ms, simulated},
    store::{TestStore, on_each_store},
    timing::{ATTEMPT, assert_within, round_trip},
};

on_each_store!(
    shutdown_ends_local_flights;
    without_quorum:
    caller_with_no_time_tries_once,
    manager_that_was_shut_down_computes_nothing,
);

simulated! {
    without_quorum: waiter_gives_up_at_its_deadline;
    alone:
        dead_server_keeps_no_caller,
        server_that_comes_back_serves_waiters,
        dead_server_is_named,
        outage_that_has_ended_is_not_named,
        outage_is_named_before_the_leader_gives_up,
        follower_reports_its_own_wait;
}

const SOON: Duration = Duration::from_millis(50);

/// A waiter in the process that computes, and a waiter for the lock.
async fn waiter_gives_up_at_its_deadline(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let work = Work::that_waits();
    let computing = tokio::spawn(call(here.clone(), RECORDED, work.clone()));
    eventually("the first computes", || work.begun() == 1).await;

    for timeout in [SOON, Duration::ZERO] {
        let options = RECORDED.lock(PATIENT.timeout(timeout));
        // In the other process, one last try follows the timeout. So does the lookup of the record
        // if the timeout is zero.
        let late_requests = if timeout.is_zero() { 2 } else { 1 };
        for (locks, requests) in [(&here, 0), (&there, late_requests)] {
            let start = Instant::now();
            let outcome = call(locks.clone(), options, work.clone()).await;
            assert!(is_contended(&outcome), "{outcome:?}");
            assert_within(start.elapsed(), timeout..=timeout + requests * round_trip(&store));

            if let Err(SingleFlightError::Lock(LockError::Contended { waited, .. })) = outcome {
                assert!((timeout..=start.elapsed()).contains(&waited), "{waited:?}");
            }
        }
    }

    computing.abort();

    let local = LOCAL.lock(PATIENT.timeout(SOON));
    let computing = calling(&here, LOCAL, &work);
    let start = Instant::now();
    let outcome = call(here.clone(), local, work.clone()).await;
    assert!(is_contended(&outcome), "{outcome:?}");
    assert_eq!(start.elapsed(), SOON);
    drop(computing);
}

async fn caller_with_no_time_tries_once(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_is_done();
    let once = PATIENT.timeout(Duration::ZERO);
    assert_eq!(call(locks.clone(), LOCAL.lock(once), work.clone()).await.ok(), Some(1));
    assert_eq!(call(locks.clone(), LOCKED.lock(once), work.clone()).await.ok(), Some(2));
    assert_eq!(call(locks.clone(), RECORDED.lock(once), work.clone()).await.ok(), Some(3));
    assert_eq!(call(locks.clone(), RECORDED.lock(once), work.clone()).await.ok(), Some(3));
}

async fn manager_that_was_shut_down_computes_nothing(store: TestStore) {
    let locks = store.manager().await;
    let work = Work::that_waits();
    let computing = tokio::spawn(call(locks.clone(), RECORDED, work.clone()));
    wait_until("the first computes", || work.begun() == 1);
    let waiting = calling(&locks, RECORDED, &work);
    locks.shutdown().await;
    let lost = computing.await.expect("no panic").expect_err("the lock is taken away");
    assert_matches!(&lost, SingleFlightError::Lock(error) if error.is_lost());
    let is_shut_down =
        |outcome: &Outcome| matches!(outcome, Err(SingleFlightError::Lock(LockError::ShutDown)));
    let outcome = waiting.await;
    assert!(is_shut_down(&outcome), "{outcome:?}");
    for outcome in [
        call(locks.clone(), LOCAL, work.clone()).await,
        call(locks.clone(), RECORDED, work.clone()).await,
    ] {
        assert!(is_shut_down(&outcome), "{outcome:?}");
    }
    assert_eq!(work.begun(), 1);
}

/// The computation is dropped, unless its options let it finish.
async fn shutdown_ends_local_flights(store: TestStore) {
    let is_shut_down =
        |outcome: &Outcome| matches!(outcome, Err(SingleFlightError::Lock(LockError::ShutDown)));
    for on_lost in [OnLost::Cancel, OnLost::Finish] {
        let locks = store.manager().await;
        let work = Work::that_waits();
        let options = LOCAL.lock(PATIENT.on_lost(on_lost));
        let computing = tokio::spawn(call(locks.clone(), options, work.clone()));
        wait_until("the first computes", || work.begun() == 1);
        let waiting = [0, 1].map(|_| tokio::spawn(calling(&locks, options, &work)));
        locks.shutdown().await;
        for waiting in waiting {
            let outcome = waiting.await.expect("no panic");
            assert!(is_shut_down(&outcome), "{outcome:?}");
        }
        if on_lost == OnLost::Finish {
            work.let_go();
        }
        let outcome = computing.await.expect("no panic");
        match on_lost {
            OnLost::Finish => assert_eq!(outcome.ok(), Some(1)),
            OnLost::Cancel => {
                assert_matches!(&outcome, Err(SingleFlightError::Lock(error)) if error.is_lost())
            }
        }
        assert_eq!((work.begun(), locks.in_hand().flights), (1, 0));
    }
}

/// The lookup of the recorded value and the acquisition each get one attempt.
async fn dead_server_keeps_no_caller() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let server = store.server().expect("it is on Redis");
    for stop in [true, false] {
        if stop {
            server.stop()
        } else {
            server.kill()
        }
        let work = Work::that_is_done();
        let options = RECORDED.lock(PATIENT.timeout(Duration::from_millis(500)));
        let calls: Vec<_> = (0..200).map(|_| calling(&locks, options, &work)).collect();

        let start = Instant::now();
        let outcomes = super::all(calls).await;
        assert!(start.elapsed() <= 2 * ATTEMPT, "{:?}", start.elapsed());

        let is_backend = |outcome: &Option<Outcome>| {
            matches!(outcome, Some(Err(SingleFlightError::Lock(LockError::Backend { .. }))))
        };
        assert!(outcomes.iter().any(is_backend), "{outcomes:?}");
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Some(Err(_)))), "{outcomes:?}");
        assert_eq!(work.begun(), 0);
        if stop {
            server.cont();
        }
    }
}

/// Waiters for a flight outlast the outage, as waiters for a lock do.
async fn server_that_comes_back_serves_waiters() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    let server = store.server().expect("it is on Redis");

    server.kill();
    let work = Work::that_is_done();
    let calls: Vec<_> = (0..50).map(|_| calling(&locks, RECORDED, &work)).collect();
    let outcomes = tokio::spawn(super::all(calls));

    sleep(3 * ATTEMPT).await;
    server.restart(Data::Lose);
    let outcomes = outcomes.await.expect("no panic");
    assert_eq!(super::sorted(&outcomes).0, [1; 50]);
}

/// A waiter behind a caller that waits for a dead server gets the server's error, not contention.
async fn dead_server_is_named() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    store.server().expect("it is on Redis").kill();
    let work = Work::that_is_done();
    let with_timeout = |time| LOCKED.lock(PATIENT.timeout(time));

    let start = Instant::now();
    let first = calling(&locks, with_timeout(Duration::from_secs(1)), &work);
    let unpolled = calling(&locks, with_timeout(Duration::from_secs(1)), &work);
    let second = tokio::spawn(calling(&locks, with_timeout(Duration::from_hours(1)), &work));
    let is_backend = |outcome: Outcome| {
        matches!(outcome, Err(SingleFlightError::Lock(LockError::Backend { .. })))
    };
    assert!(is_backend(first.await));
    assert_eq!(start.elapsed(), ms(1000));

    eventually("the second waits for the server", || locks.in_hand().keys == 1).await;
    assert!(is_backend(unpolled.await));
    assert!(start.elapsed() <= ms(1000) + ATTEMPT, "{:?}", start.elapsed());

    second.abort();
}

/// The leader's lookup fails, and after the outage it waits for another process.
async fn outage_that_has_ended_is_not_named() {
    let store = TestStore::redis();
    let server = store.server().expect("it is on Redis");
    let here = store.manager().await;
    let there = store.manager().await;

    let work = Work::that_waits();
    let computing = tokio::spawn(call(there, RECORDED, work.clone()));
    eventually("the other process computes", || work.begun() == 1).await;

    server.stop();
    let leader = tokio::spawn(call(here.clone(), RECORDED, work.clone()));
    sleep(2 * ATTEMPT).await;
    server.cont();
    sleep(2 * ATTEMPT).await;

    let outcome = call(here, RECORDED.lock(PATIENT.timeout(SOON)), work).await;
    assert!(is_contended(&outcome), "{outcome:?}");

    leader.abort();
    computing.abort();
}

async fn outage_is_named_before_the_leader_gives_up() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    store.server().expect("it is on Redis").kill();

    let work = Work::that_is_done();
    let leader = tokio::spawn(call(locks.clone(), LOCKED, work.clone()));
    sleep(2 * ATTEMPT).await;

    let outcome = call(locks, LOCKED.lock(PATIENT.timeout(SOON)), work).await;
    assert_matches!(outcome, Err(SingleFlightError::Lock(LockError::Backend { .. })));

    leader.abort();
}

/// The follower's error is that of the leader's last read.
async fn follower_reports_its_own_wait() {
    let store = TestStore::redis();
    let locks = store.manager().await;
    store.server().expect("it is on Redis").kill();

    let work = Work::that_is_done();
    let leader = tokio::spawn(call(locks.clone(), RECORDED, work.clone()));
    sleep(2 * ATTEMPT).await;

    let outcome = call(locks, RECORDED.lock(PATIENT.timeout(SOON)), work).await;
    let Err(SingleFlightError::Lock(LockError::Backend { waited, .. })) = outcome else {
        panic!("{outcome:?}");
    };
    assert_eq!(waited, SOON);

    leader.abort();
}
