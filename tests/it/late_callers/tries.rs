//! A call that tries once, and is polled too late for the lock that it has won.

use std::{pin::pin, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockManager, cache_lock};
use test_support::{Proxy, RedisServer};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep},
};

use crate::common::{
    poll::{assert_pending, poll_once, slowly},
    simulated::{ms, simulated},
    store::{ONCE, TestStore},
    timing::{ATTEMPT, TICK, assert_within, warm_manager},
};

simulated! {
    alone: try_that_is_woken_for_a_parked_call_ends_within_its_attempt;
    with_requests:
        #[cfg(feature = "heavy")] job_that_another_process_has_skipped_still_runs,
        repeated_try_does_not_wait_for_another_holder,
        tries_end_after_expire,
        try_is_not_repeated_once_another_run_may_have_ended;
    [redis]:
        try_that_is_polled_just_before_its_attempt_ends_is_repeated,
        task_of_a_single_try_may_start_until_expire;
}

const EXPIRE: Duration = ms(10_000);

async fn try_once(locks: &LockManager, is_set: bool) -> Result<(), LockError> {
    let options = ONCE.expire(EXPIRE);

    if is_set {
        locks.acquire_all(["job", "log", "mail"], &options).await.map(drop)
    } else {
        locks.acquire("job", &options).await.map(drop)
    }
}

fn is_stalled(error: &LockError) -> bool {
    matches!(error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Stalled)
}

#[cfg(feature = "heavy")]
async fn job_that_another_process_has_skipped_still_runs(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    for is_set in [false, true] {
        // The first delays fall on each step of the missed lock's release.
        for delay in (940..970).chain([1500, 3000, 9000]) {
            let mut late = pin!(try_once(&here, is_set));
            assert_pending(&mut late);
            sleep(ms(50)).await;

            let (skipped, ()) = tokio::join!(try_once(&there, is_set), sleep(ms(delay)));
            assert!(skipped.is_err_and(|error| error.is_contended()));

            let result = late.await;
            assert!(result.is_ok(), "{delay} ms, set: {is_set}: {result:?}");
            sleep(ms(200)).await;
        }
    }
}

async fn repeated_try_does_not_wait_for_another_holder(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    for is_set in [false, true] {
        let mut late = pin!(try_once(&here, is_set));
        assert_pending(&mut late);
        sleep(ms(3000)).await;
        let held = there.acquire("job", &ONCE).await.expect("the offer has ended");

        let polled = Instant::now();
        assert!(late.await.is_err_and(|error| error.is_contended()));
        assert!(polled.elapsed() < ms(20), "{:?}", polled.elapsed());

        drop(held);
        sleep(ms(200)).await;
    }
}

async fn tries_end_after_expire(store: TestStore) {
    let locks = warm_manager(&store).await;

    // No offer lasts this long.
    let delay = ms(4000);
    for is_set in [false, true] {
        let started = Instant::now();
        let error = slowly(delay, try_once(&locks, is_set)).await.expect_err("it is always late");

        assert!(is_stalled(&error), "{error}");
        assert!((EXPIRE..EXPIRE + delay).contains(&started.elapsed()), "{:?}", started.elapsed());
    }
}

async fn try_is_not_repeated_once_another_run_may_have_ended(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;
    let options = ONCE.expire(EXPIRE).hold_at_least(ms(2000));

    for keys in [&["job"][..], &["{daily}:job", "{daily}:log"]] {
        let job = async |locks: &LockManager| match keys {
            [key] => locks.acquire(*key, &options).await.map(drop),
            _ => locks.acquire_all(keys.iter().copied(), &options).await.map(drop),
        };

        let mut late = pin!(job(&here));
        assert_pending(&mut late);
        sleep(ms(1300)).await;
        job(&there).await.expect("the offer has ended");
        sleep(ms(2300)).await;

        let error = late.await.expect_err("the job has run");
        assert!(is_stalled(&error), "{keys:?}: {error}");
    }
}

async fn try_that_is_polled_just_before_its_attempt_ends_is_repeated(store: TestStore) {
    let locks = warm_manager(&store).await;

    // The offer ends after half of the attempt.
    let options = ONCE.expire(ms(5000));
    let mut late = pin!(locks.acquire("job", &options));
    assert_pending(&mut late);
    sleep(ATTEMPT - ms(1)).await;

    drop(late.await.expect("the lock is free"));
}

async fn try_that_is_woken_for_a_parked_call_ends_within_its_attempt() {
    let server = RedisServer::start();
    let link = Proxy::with_latency(server.port(), ms(50));
    let locks = LockManager::connect(&server.url_through(link.port())).await.expect("it runs");
    // An offer ends after half of the attempt, and then wakes all waiters.
    let options = ONCE.expire(ms(5000));
    drop(locks.acquire_permit("other", 3, &options).await.expect("it loads the script"));
    sleep(ms(500)).await;

    let mut parked = pin!(locks.acquire_permit("room", 3, &options));
    assert_pending(&mut parked);
    sleep(ms(10)).await;

    // The parked call gets its reply. The request of the second call follows that, and gets none.
    let go_silent = async {
        sleep(ms(110)).await;
        link.swallow();
    };
    let started = Instant::now();
    let (result, ()) = tokio::join!(locks.acquire_permit("room", 3, &options), go_silent);

    let error = result.map(drop).expect_err("the server is silent");
    assert!(!error.is_contended() && !is_stalled(&error), "{error}");
    assert_within(started.elapsed(), ATTEMPT..=ATTEMPT + TICK);
}

#[cache_lock(prefix = "job", key = "", skip_if_locked, expire = EXPIRE, on_drop = "finish", with = locks)]
async fn job_in_a_task(locks: LockManager) -> Result<Option<()>, LockError> {
    Ok(Some(()))
}

async fn task_of_a_single_try_may_start_until_expire(store: TestStore) {
    let locks = warm_manager(&store).await;

    for (blocked_for, still_waits) in [(EXPIRE - ms(1), true), (EXPIRE + ms(1), false)] {
        let mut call = pin!(job_in_a_task(locks.clone()));
        assert_pending(&mut call);
        sleep(ms(10)).await;

        // The task goes to a runtime that never runs.
        let blocked = Builder::new_current_thread().build().expect("a runtime");
        let entered = blocked.enter();
        assert_pending(&mut call);
        drop(entered);

        sleep(blocked_for).await;
        let outcome = poll_once(call.as_mut()).await;
        assert_eq!(outcome.is_none(), still_waits, "{outcome:?}");
        blocked.shutdown_background();
        sleep(ms(10)).await;
    }
}
