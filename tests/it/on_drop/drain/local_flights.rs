//! A drain treats the computation of a local single flight like a body.

use cache_lock::SingleFlightError;

use super::*;

simulated! {
    alone: computation_still_acquires_locks, interrupted_computation_may_have_taken_effect,
        waiter_does_not_begin_to_compute;
}

async fn computation_still_acquires_locks() {
    let job = Job::new(LockManager::in_memory(), PATIENT);
    let options = SingleFlight::new().local();
    job.gate.add_permits(6);

    let flight = job.locks.single_flight("rates", &options, async || {
        sleep(ms(250)).await;
        for kind in [Kind::Exclusive, Kind::Set, Kind::Group, Kind::Read, Kind::Permit] {
            job.call(kind).await?;
        }

        let inner = job.locks.single_flight("fees", &options, async || job.work().await);
        inner.await.map_err(SingleFlightError::into_inner)
    });
    let (computed, drained) = tokio::join!(biased; flight, timed_drain(&job.locks));

    assert!(computed.is_ok(), "{computed:?}");
    assert_eq!(drained, (0, ms(250)));
}

async fn interrupted_computation_may_have_taken_effect() {
    let job = Job::new(LockManager::in_memory(), PATIENT);
    let options = SingleFlight::new().local();

    let flight = job.locks.single_flight("rates", &options, async || job.work().await);
    let (computed, drained) = tokio::join!(biased; flight, timed_drain(&job.locks));

    let error = computed.expect_err("it is interrupted").into_inner();
    assert!(error.may_have_taken_effect(), "{error:?}");
    assert_eq!(loss(&error), Some(LostReason::ShutDown));
    assert_eq!(drained, (1, GRACE));
}

async fn waiter_does_not_begin_to_compute() {
    let job = Job::new(LockManager::in_memory(), PATIENT);
    let options = SingleFlight::new().local().lock(PATIENT);
    let flight = || job.locks.single_flight("rates", &options, async || job.work().await);

    let dropped = tokio::time::timeout(ms(250), flight());
    let (_, waited, (interrupted, _)) =
        tokio::join!(biased; dropped, flight(), timed_drain(&job.locks));

    assert!(matches!(waited, Err(SingleFlightError::Lock(LockError::ShutDown))), "{waited:?}");
    assert_eq!(interrupted, 0);
}
