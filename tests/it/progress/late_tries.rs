//! A call that tries once, and is polled too late for the lock that it has won.

use std::{pin::pin, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockManager};
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::{assert_pending, slowly},
    simulated::{ms, simulated},
    store::{ONCE, TestStore},
    timing::warm_manager,
};

simulated! {
    with_requests:
        job_that_another_process_has_skipped_still_runs,
        repeated_try_does_not_wait_for_another_holder,
        tries_end_after_expire;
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

        assert!(
            matches!(&error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Stalled),
            "{error}"
        );
        assert!((EXPIRE..EXPIRE + delay).contains(&started.elapsed()), "{:?}", started.elapsed());
    }
}
