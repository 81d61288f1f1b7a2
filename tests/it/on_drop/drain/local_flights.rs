//! A drain treats the computation of a local single flight like a body.

use std::{
    assert_matches,
    sync::{Mutex, mpsc},
    task::{Context, Poll, Waker},
};

use cache_lock::{SingleFlightError, single_flight::Local};

use super::*;
use crate::common::poll::{assert_pending, on_wake};

simulated! {
    alone: computation_still_acquires_locks, interrupted_computation_may_have_taken_effect,
        waiter_does_not_begin_to_compute, value_is_published_before_the_drain_goes_on;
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

    assert_matches!(waited, Err(SingleFlightError::Lock(LockError::ShutDown)));
    assert_eq!(interrupted, 0);
}

async fn value_is_published_before_the_drain_goes_on() {
    const OPTIONS: SingleFlight<Local> = SingleFlight::new().local();
    let locks = LockManager::in_memory();
    let flight = |locks: LockManager| async move {
        let compute = async || {
            sleep(ms(10)).await;
            Ok::<_, LockError>(7)
        };
        locks.single_flight("rates", &OPTIONS, compute).await
    };

    let mut leader = Box::pin(flight(locks.clone()));
    let mut follower = Box::pin(flight(locks.clone()));
    assert_pending(&mut leader);
    assert_pending(&mut follower);

    // The drain shuts the manager down as soon as it is woken, and the follower runs next.
    let (sender, outcomes) = mpsc::channel();
    let follower = Mutex::new(follower);
    let drained = locks.clone();
    let waker = on_wake(move || {
        let context = &mut Context::from_waker(Waker::noop());
        let _ = pin!(drained.shutdown()).poll(context);
        let _ = sender.send(follower.lock().expect("no panic").as_mut().poll(context));
    });
    let mut drain = pin!(locks.drain(GRACE));
    assert!(drain.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());

    leader.await.expect("it ends within the grace");
    let outcome = outcomes.try_recv().expect("the drain was woken");
    assert_matches!(outcome, Poll::Ready(Ok(7)));
}
