//! `LockManager::drain`.

mod local_flights;
mod lost;

use std::{assert_matches, pin::pin};

use cache_lock::SingleFlight;
use tokio::time::{Instant, sleep};

use super::*;
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    timing::{ATTEMPT, first_script_call, round_trip},
};

on_each_store!(running_body_ends_while_other_calls_are_refused, running_body_still_acquires_locks);

simulated! {
    each_store: sections_that_outlast_the_grace_are_counted_and_cancelled;
    alone: keys_of_interrupted_sections_are_logged, warning_lists_at_most_100_keys;
}

const GRACE: Duration = ms(20_000);

/// Returns the number of interrupted sections, and the duration of the drain.
async fn timed_drain(locks: &LockManager) -> (usize, Duration) {
    let start = Instant::now();
    let interrupted = locks.drain(GRACE).await;

    (interrupted, start.elapsed())
}

async fn running_body_ends_while_other_calls_are_refused(store: TestStore) {
    for kind in kinds(&store) {
        let (job, other) =
            (Job::new(store.manager().await, PATIENT), Job::new(store.manager().await, PATIENT));
        drop(job.start(job.call(kind)).await);
        let mut waiting = [Kind::Exclusive, Kind::Set, Kind::Group].map(|kind| job.call(kind));
        for call in &mut waiting {
            assert!(poll_once(call.as_mut()).await.is_none());
        }
        let mut drain = pin!(job.locks.drain(Duration::MAX));
        assert!(poll_once(drain.as_mut()).await.is_none());
        for call in waiting.into_iter().chain([job.call(kind)]) {
            assert_matches!(call.await, Err(LockError::ShutDown), "{kind:?}");
        }
        assert_matches!(job.locks.ping().await, Err(LockError::ShutDown));
        assert!(other.is_locked("job:1").await);
        job.gate.add_permits(1);
        assert_eq!(drain.await, 0);
        wait_until_idle(&other.locks).await;
        assert_eq!((job.finished.load(SeqCst), store.records()), (1, 0), "{kind:?}");
    }
}

/// The body's first inner call already waits when the drain begins, and the second is new.
async fn running_body_still_acquires_locks(store: TestStore) {
    for kind in kinds(&store) {
        let job = Job::new(store.manager().await, PATIENT);
        let holder = job.locks.acquire("job:1", &PATIENT).await.expect("the lock is free");
        job.gate.add_permits(2);
        let is_inside = Notify::new();
        let section = job.locks.run("user", &PATIENT, async |_| {
            is_inside.notify_one();
            job.call(kind).await?;
            job.call(kind).await
        });
        let drain = async {
            is_inside.notified().await;
            tokio::join!(job.locks.drain(Duration::MAX), async { drop(holder) }).0
        };
        let ended = tokio::join!(section, drain);
        assert_matches!(ended, (Ok(Ok(())), 0), "{kind:?}: {ended:?}");
    }
}

async fn sections_that_outlast_the_grace_are_counted_and_cancelled(store: TestStore) {
    let job = Job::new(store.manager().await, PATIENT);
    let guard = job.locks.acquire("user", &PATIENT).await.expect("the lock is free");
    let call = job.start(job.call(Kind::Set)).await;

    let start = Instant::now();
    assert_eq!(job.locks.drain(ms(20)).await, 2);

    // The shutdown gives the guard one attempt to be dropped.
    let waited = start.elapsed() - ms(20) - ATTEMPT;
    assert!((round_trip(&store)..=first_script_call(&store)).contains(&waited), "{waited:?}");
    assert_eq!(call.await.map_err(|error| loss(&error)), Err(Some(LostReason::ShutDown)));
    assert!(guard.is_lost());
    assert_eq!(store.records(), 0);
}

async fn keys_of_interrupted_sections_are_logged() {
    let log = Log::record();
    let job = Job::new(LockManager::in_memory(), PATIENT);
    let expiring = PATIENT.expire(ms(1000)).renew(false);
    let finishing = expiring.on_lost(OnLost::Finish);
    let local = SingleFlight::new().local();

    let _guard = job.locks.acquire("user", &PATIENT).await.expect("it is free");
    let _expired = job.locks.acquire("expired", &expiring).await.expect("it is free");
    let _set = job.start(job.call(Kind::Set)).await;
    let late = job.locks.run("late", &finishing, async |_| sleep(2 * GRACE).await);
    let flight = job.locks.single_flight("rates", &local, async || job.work().await);
    let ended = job.locks.single_flight("ended", &local, async || Done::Ok(()));

    let (.., interrupted) = tokio::join!(biased; late, flight, ended, job.locks.drain(GRACE));

    let warnings = log.matching(|record| record.message().contains("drain"));
    assert_eq!((interrupted, warnings.len()), (4, 1));
    assert_eq!(warnings[0].level, tracing::Level::WARN);
    assert_eq!(warnings[0].field("keys"), r#"["job:1", "job:2", "late", "rates", "user"]"#);
}

async fn warning_lists_at_most_100_keys() {
    let log = Log::record();
    let locks = LockManager::in_memory();
    let keys = (0..103).map(|number| format!("job:{number}"));
    let _set = locks.acquire_all(keys, &PATIENT).await.expect("they are free");

    locks.drain(Duration::ZERO).await;

    let warnings = log.matching(|record| record.message().contains("drain"));
    assert_eq!(warnings[0].field("keys").matches("job").count(), 100);
    assert_eq!(warnings[0].field("more_keys"), "3");
}

#[test]
fn unused_manager_drains_at_once() {
    let locks = LockManager::in_memory().blocking();
    assert_matches!(locks.drain(Duration::MAX), Ok(0));
    assert_matches!(locks.lock("job"), Err(LockError::ShutDown));
}

#[tokio::test]
async fn local_single_flight_counts_as_a_section() {
    let job = Job::new(LockManager::in_memory(), PATIENT);
    let options = SingleFlight::new().local();
    let mut flight = pin!(job.locks.single_flight("rates", &options, async || job.work().await));
    assert!(poll_once(flight.as_mut()).await.is_none());
    let mut drain = pin!(job.locks.drain(Duration::MAX));
    assert!(poll_once(drain.as_mut()).await.is_none());
    job.gate.add_permits(1);
    assert!(flight.await.is_ok());
    assert_eq!(drain.await, 0);
}
