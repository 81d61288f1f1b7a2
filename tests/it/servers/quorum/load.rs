//! A quorum with more callers than it can serve at once, and with callers that are parked.

use std::{pin::pin, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockKey, LockManager, LockOptions};
use futures_util::{FutureExt as _, future::join_all};
use test_support::{RedisServer, eventually, quorum_url, simulation::ROUND_TRIP};
use tokio::time::Instant;

use super::{ATTEMPT, KEY, Recorder, kind, manager, servers};
use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, records, release},
    waiters::{wait_until_clean, wait_until_idle},
};

simulated! {
    alone:
        caller_whose_attempt_has_not_started_gets_overloaded,
        shutdown_withdraws_the_backlog_of_parked_callers,
        pass_goes_ahead_of_the_backlog,
        parked_caller_loses_the_lock_of_its_plain_set;
}

/// Locks and releases a key of its own. Every second caller is unfenced, and votes with a plain
/// `SET` if it can wait.
async fn call(locks: LockManager, number: usize, options: LockOptions) -> Result<(), LockError> {
    let key = LockKey::new("burst").part(number);
    if number.is_multiple_of(2) {
        locks.acquire(key, &options).await.map(drop)
    } else {
        locks.acquire_unfenced(key, &options).await.map(drop)
    }
}

async fn burst(locks: &LockManager, callers: usize, options: LockOptions) -> Vec<LockError> {
    let tasks = (0..callers).map(|number| tokio::spawn(call(locks.clone(), number, options)));
    join_all(tasks).await.into_iter().filter_map(|task| task.expect("no panic").err()).collect()
}

/// Its attempts outlast a burst on a busy machine.
async fn manager_with_long_attempts(ports: impl IntoIterator<Item = u16>) -> LockManager {
    let builder = LockManager::builder().attempt_timeout(Duration::from_mins(1));
    builder.connect(&quorum_url(ports, "0")).await.expect("they run")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn burst_is_served_and_leaves_nothing() {
    let servers = servers();
    let locks = manager_with_long_attempts(servers.iter().map(RedisServer::port)).await;
    let errors = burst(&locks, 4_000, PATIENT).await;
    assert!(errors.is_empty(), "{} errors, such as: {}", errors.len(), errors[0]);
    wait_until_idle(&locks).await;
    for server in &servers {
        wait_until_clean(server).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs a whole core; scripts/test.sh --soak runs it alone"]
async fn burst_is_served_while_leases_are_renewed() {
    let servers = servers();
    let locks = manager(&servers).await;
    let held = locks.acquire(KEY, &PATIENT.expire(Duration::from_secs(4))).await.expect("free");
    // Four renewals take longer than the lease.
    while servers[0].calls("pexpire") < 4 {
        let errors = burst(&locks, 20_000, PATIENT.timeout(Duration::from_mins(2))).await;
        assert!(errors.is_empty(), "{} errors, such as: {}", errors.len(), errors[0]);
        assert!(!held.is_lost());
    }
    drop(held);
    wait_until_idle(&locks).await;
    for server in &servers {
        wait_until_clean(server).await;
    }
}

async fn caller_whose_attempt_has_not_started_gets_overloaded() {
    let servers = servers();
    let locks = manager(&servers).await;
    servers[1..].iter().for_each(RedisServer::stop);
    let mut parked = Vec::from_iter((0..512).map(|n| Box::pin(call(locks.clone(), n, PATIENT))));
    assert!(parked.iter_mut().all(|call| call.as_mut().now_or_never().is_none()));
    eventually("all have voted", || records(&servers[0]) == 512).await;

    let sets = servers[0].calls("set");
    // A short lease shortens the attempt.
    let options = ONCE.expire(Duration::from_secs(1));

    let start = Instant::now();
    let error = locks.acquire(KEY, &options).await.expect_err("there is no room");
    assert_eq!(start.elapsed(), ms(500));
    assert!(kind(&error) == Some(BackendErrorKind::Overloaded) && error.is_retryable(), "{error}");
    assert_eq!(servers[0].calls("set"), sets, "it has sent no vote");

    drop(parked);
    servers[1..].iter().for_each(RedisServer::cont);
    wait_until_idle(&locks).await;

    for server in &servers {
        wait_until_clean(server).await;
    }

    call(locks, 0, PATIENT).await.expect("the servers respond again");
}

async fn shutdown_withdraws_the_backlog_of_parked_callers() {
    let servers = servers();
    let locks = manager(&servers).await;
    servers[1..].iter().for_each(RedisServer::stop);
    let mut parked = Vec::from_iter((0..3_000).map(|n| Box::pin(call(locks.clone(), n, PATIENT))));
    assert!(parked.iter_mut().all(|call| call.as_mut().now_or_never().is_none()));
    eventually("votes are sent", || servers[0].calls("time") > 200).await;

    let mut shutdown = pin!(locks.shutdown());
    assert!(shutdown.as_mut().now_or_never().is_none());

    servers[1..].iter().for_each(RedisServer::cont);
    eventually("all attempts have ended", || locks.in_hand().keys == 0).await;

    for server in &servers {
        wait_until_clean(server).await;
    }

    let results = join_all(parked).await;
    shutdown.await;
    assert!(results.iter().all(|result| matches!(result, Err(LockError::ShutDown))));

    let votes = servers[0].calls("time");
    assert!(votes < 500, "{votes} fenced votes");
}

async fn pass_goes_ahead_of_the_backlog() {
    let servers = servers();
    let recorder = Recorder::before(&servers[0]);
    let url = quorum_url([recorder.proxy.port(), servers[1].port()], "0");
    let locks = LockManager::connect(&url).await.expect("they run");
    let first = locks.acquire_unfenced(KEY, &PATIENT).await.expect("free");

    // It needs a fencing token, so it cannot be handed the lock.
    let mut next = pin!(locks.acquire(KEY, &PATIENT));
    assert!(next.as_mut().now_or_never().is_none());

    servers[1].stop();
    let acquire = |number| Box::pin(locks.acquire(LockKey::new("burst").part(number), &PATIENT));
    let mut parked = Vec::from_iter((0..4_000_usize).map(acquire));
    assert!(parked.iter_mut().all(|call| call.as_mut().now_or_never().is_none()));

    drop(first);
    servers[1].cont();
    release(next.await.expect("two run")).await;
    let scripts = recorder.scripts.lock().expect("no panic");
    let position = scripts.iter().position(|script| script.iter().any(|word| word == KEY));
    assert!(
        position.is_some_and(|position| position < 2_500),
        "released after {position:?} scripts"
    );
}

async fn parked_caller_loses_the_lock_of_its_plain_set() {
    let servers = servers();
    let locks = manager(&servers).await;
    let rival = manager(&servers).await;
    let mut parked = pin!(locks.acquire_unfenced(KEY, &PATIENT));
    assert!(parked.as_mut().now_or_never().is_none());
    eventually("all have voted", || servers.iter().all(|server| server.calls("set") > 0)).await;

    let start = Instant::now();
    let guard = rival.acquire(KEY, &PATIENT).await.expect("it is released");
    // The offer lasts one attempt, and the rival polls every 4 ms.
    assert!(
        (ATTEMPT..=ATTEMPT + ms(4) + 8 * ROUND_TRIP).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );
    assert!(parked.as_mut().now_or_never().is_none());

    release(guard).await;
    drop(parked.await.expect("it has requested the lock again"));
}
