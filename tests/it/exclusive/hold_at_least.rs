//! `hold_at_least`: a lock stays taken for a minimum time, however short its section is.

use std::{cell::Cell, future::pending, pin::pin, time::Duration};

use cache_lock::{
    LockError, LockGuard, LockManager, LockOptions, OnLost, ReleaseOutcome, cache_lock,
};
use futures_util::future::join_all;
use test_support::{Direction, Fault, Proxy, RedisServer, eventually, wait_until};
use tokio::{
    sync::Notify,
    time::{Instant, interval, sleep},
};

use crate::common::{
    monitor::Monitor,
    simulated::{ms, simulated},
    store::{PATIENT, SHORT_LEASE, TestStore, on_each_store, release},
    timing::{LONGEST_RETRY, TICK, acquisition, assert_within, round_trip, warm_manager},
};

simulated! {
    each_store:
        waiters_get_lock_when_its_minimum_hold_ends,
        local_waiters_follow_each_other_at_the_known_end,
        lock_whose_minimum_hold_has_passed_is_free_after_its_section,
        expired_minimum_hold_leaves_nothing,
        lost_lease_keeps_nothing;
    without_quorum:
        waiter_tries_once_more_before_it_reports_contention;
    alone:
        call_waits_until_its_lock_is_kept_despite_background_release,
        job_on_unaligned_timers_needs_almost_its_whole_period,
        waiters_rarely_poll_kept_lock;
}

const HOUR: Duration = Duration::from_hours(1);

on_each_store!(
    lock_is_taken_after_its_section,
    lock_is_taken_after_guard_was_dropped,
    lock_is_taken_after_shutdown_that_cancels_no_body,
    job_that_a_shutdown_cancels_is_freed,
);

async fn lock_is_taken_after_its_section(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire("job", &PATIENT.hold_at_least(HOUR)).await.expect("free");
    assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
    for locks in [&here, &there] {
        assert!(locks.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
    }
    here.shutdown().await;
    assert!(there.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
    assert_eq!(store.records(), 1);
}

async fn lock_is_taken_after_guard_was_dropped(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    drop(here.acquire("job", &PATIENT.hold_at_least(HOUR)).await.expect("free"));
    wait_until("the drop has done its work", || here.in_hand().tasks == 0);
    assert!(there.try_acquire("job", &PATIENT).await.expect("no failure").is_none());
}

async fn job_that_a_shutdown_cancels_is_freed(store: TestStore) {
    let there = store.manager().await;

    for is_polled in [true, false] {
        let here = store.manager().await;
        let started = Notify::new();
        let body = async |_: &LockGuard| {
            started.notify_one();
            pending::<()>().await;
        };

        let mut call = pin!(here.run("job", &const { PATIENT.hold_at_least(HOUR) }, body));
        tokio::select! {
            ended = &mut call => panic!("the call has ended: {ended:?}"),
            () = started.notified() => {}
        }

        if is_polled {
            let (outcome, ()) = tokio::join!(call, here.shutdown());
            assert!(outcome.expect_err("it is cancelled").is_lost());
        } else {
            here.shutdown().await;
        }
        release(there.acquire("job", &PATIENT.timeout(ms(20_000))).await.expect("it is freed"))
            .await;
    }
}

/// The job may have finished in each case, so no other process may run it again.
async fn lock_is_taken_after_shutdown_that_cancels_no_body(store: TestStore) {
    let once = PATIENT.hold_at_least(HOUR);
    let there = store.manager().await;

    let here = store.manager().await;
    let started = Notify::new();
    let body = async |lock: &LockGuard| {
        started.notify_one();
        lock.lost().await
    };
    let finish = once.on_lost(OnLost::Finish);
    let (outcome, ()) = tokio::join!(here.run("finished", &finish, body), async {
        started.notified().await;
        here.shutdown().await;
    });
    outcome.expect("it runs to its end");
    assert_kept(&there, "finished").await;

    let here = store.manager().await;
    let _guard = here.acquire("guard", &once).await.expect("free");
    here.shutdown().await;
    assert_kept(&there, "guard").await;
}

/// Asserts that the lock is taken for longer than a lease.
async fn assert_kept(locks: &LockManager, key: &str) {
    let holder = locks.holder(key).await.expect("no failure");
    let remaining = holder.and_then(|holder| holder.remaining);
    assert!(remaining.is_some_and(|left| HOUR / 2 < left && left <= HOUR), "{key}: {remaining:?}");
}

/// Two callers wait while the section runs: one in the same process, and one in another, which
/// demands the lock.
async fn waiters_get_lock_when_its_minimum_hold_ends(store: TestStore) {
    const TIME: Duration = ms(700);
    let here = store.manager().await;
    let there = store.manager().await;
    let started = Instant::now();
    let guard = here.acquire("job", &PATIENT.hold_at_least(TIME)).await.expect("free");
    let waiters = [&here, &there].map(|locks| {
        let locks = locks.clone();

        tokio::spawn(async move {
            // The lease is far longer, so this fails unless the lock is kept for its own time.
            let soon = PATIENT.timeout(TIME * 15);
            let guard = locks.acquire("job", &soon).await.expect("it is free at last");
            let waited = started.elapsed();
            release(guard).await;
            waited
        })
    });
    eventually("both wait", || here.in_hand().keys + there.in_hand().keys == 2).await;

    sleep(ms(20)).await;
    release(guard).await;

    for waiter in waiters {
        let waited = waiter.await.expect("no panic");
        assert_within(waited, TIME..=TIME + LONGEST_RETRY);
    }
}

async fn local_waiters_follow_each_other_at_the_known_end(store: TestStore) {
    let locks = warm_manager(&store).await;
    let briefly = PATIENT.hold_at_least(ms(20)).timeout(Duration::from_secs(10));
    let start = Instant::now();
    let mut callers = tokio::task::JoinSet::new();

    for _ in 0..40 {
        let locks = locks.clone();
        callers.spawn(async move { locks.run("job", &briefly, async |_| ()).await });
    }

    let failed = callers.join_all().await.into_iter().filter(Result::is_err).count();
    assert_eq!(failed, 0);

    // A timer adds up to 2 ms of jitter to each hold.
    let longest_turn = ms(22) + acquisition(&store) + 2 * round_trip(&store);
    assert_within(start.elapsed(), 39 * ms(20)..=40 * longest_turn);
}

/// The waiter finds a ticket's record, and its timeout ends before its next regular retry.
async fn waiter_tries_once_more_before_it_reports_contention(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let ticket = here.acquire("job", &PATIENT).await.expect("free").into_ticket().await;
    let soon = PATIENT.timeout(ms(900));

    let start = Instant::now();
    let mut waiter = pin!(there.acquire("job", &soon));
    let waited = tokio::time::timeout(ms(100), waiter.as_mut()).await;
    assert!(waited.is_err(), "the ticket keeps the lock");

    release(here.adopt(&ticket.expect("held"), &PATIENT).await.expect("it is valid")).await;

    let _guard = waiter.await.expect("the lock is free");
    assert_eq!(start.elapsed(), ms(900) + round_trip(&store));
}

#[cache_lock(prefix = "job", keys = keys, options = options, release = "background", with = locks)]
async fn jobs(
    locks: &LockManager,
    keys: &[u32],
    options: LockOptions,
    body: impl FnOnce(),
) -> Result<(), LockError> {
    body();
    Ok(())
}

/// The program may exit when the call returns. If the lock were not kept by then, it would be free
/// after its lease.
async fn call_waits_until_its_lock_is_kept_despite_background_release() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let builder = LockManager::builder().background_release(true);
    let locks = builder.connect(&server.url_through(proxy.port())).await.expect("it runs");
    let once = PATIENT.hold_at_least(HOUR);
    let delay = || proxy.set(Direction::Requests, Fault::Delay(ms(200)));
    let is_kept = |key| server.cli(&["TTL", key]).parse::<u64>().is_ok_and(|left| left > 1800);

    locks.run("job:1", &once, async |_| delay()).await.expect("free");
    assert!(is_kept("job:1"));
    proxy.pass();
    jobs(&locks, &[2, 3], once, delay).await.expect("free");
    assert!(is_kept("job:2") && is_kept("job:3"));
}

async fn lock_whose_minimum_hold_has_passed_is_free_after_its_section(store: TestStore) {
    let locks = store.manager().await;
    let time = ms(1);
    let guard = locks.acquire("job", &PATIENT.hold_at_least(time)).await.expect("free");

    sleep(time * 2).await;
    release(guard).await;
    assert_eq!(store.records(), 0);
}

/// Nothing frees a kept lock early, so there is no need to poll for it.
async fn waiters_rarely_poll_kept_lock() {
    let store = TestStore::redis();
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let server = store.server().expect("it is one");

    release(here.acquire("job", &PATIENT.hold_at_least(HOUR)).await.expect("free")).await;
    let monitor = Monitor::of(server);
    let soon = PATIENT.timeout(Duration::from_secs(2));
    there.acquire("job", &soon).await.expect_err("it is kept");
    let calls = monitor.calls(server).len();
    assert_eq!(calls, 3, "the first request, one after a second, and the last try");
}

async fn expired_minimum_hold_leaves_nothing(store: TestStore) {
    let locks = store.manager().await;
    let briefly = PATIENT.hold_at_least(ms(100));

    for job in 0..10 {
        release(locks.acquire(format!("job:{job}"), &briefly).await.expect("free")).await;
    }
    sleep(ms(100) + TICK).await;
    assert_eq!(store.records(), 0);
}

async fn lost_lease_keeps_nothing(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let late = here.acquire("job", &SHORT_LEASE.hold_at_least(HOUR)).await.expect("free");

    late.lost().await;
    late.release().await.expect("no failure");
    release(there.acquire("job", &PATIENT).await.expect("the lease before ends")).await;
}

/// Three processes start 3 s apart, and each tries a job every 10 s from its own start.
async fn job_on_unaligned_timers_needs_almost_its_whole_period() {
    for (hold, runs_per_period) in [(ms(2000), 3), (ms(9500), 1)] {
        let server = RedisServer::start();
        let options = PATIENT.hold_at_least(hold);
        let runs = Cell::new(0);

        let process = async |number: u64| {
            sleep(ms(3000 * number)).await;
            let locks = LockManager::connect(&server.url()).await.expect("it runs");

            let mut ticks = interval(ms(10_000));
            for _ in 0..5 {
                ticks.tick().await;
                let won = locks.try_acquire("job", &options).await.expect("no failure");
                runs.set(runs.get() + u32::from(won.is_some()));
            }
        };
        join_all((0..3).map(process)).await;

        assert_eq!(runs.get(), 5 * runs_per_period, "{hold:?}");
    }
}
