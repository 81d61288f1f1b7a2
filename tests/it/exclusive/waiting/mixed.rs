//! Callers with different options wait for one lock.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use test_support::eventually;
use tokio::{task::JoinSet, time::Instant};

use crate::common::{
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{LONG, TestStore},
    timing::{SECOND, assert_within, pttl_of, round_trip, validity, warm_manager},
    waiters::{acquiring, listed, wait_until_idle},
};

simulated! {
    each_store:
        each_gets_lease_that_it_requests,
        each_waits_for_its_own_timeout;
    alone:
        #[cfg(feature = "heavy")] waiter_that_gives_up_leaves_list;
}

const EXPIRES: [Duration; 5] = [
    SECOND.saturating_mul(60),
    Duration::from_millis(100),
    SECOND,
    SECOND.saturating_mul(10),
    Duration::from_millis(400),
];

async fn each_gets_lease_that_it_requests(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("room", &LONG).await.expect("it is free");
    let mut line = JoinSet::new();

    for number in 0..60 {
        let expire = EXPIRES[number % 5];
        let renew = number % 2 == 0;
        let mut options = LONG.expire(expire).renew(renew);
        if number % 4 == 0 {
            options = options.max_hold(expire * 3);
        }

        let mut waiting = acquiring(&locks, options);
        assert_pending(&mut waiting);
        line.spawn(async move { (expire, renew, waiting.await) });
    }

    drop(guard);
    while let Some(waited) = line.join_next().await {
        let (expire, renew, acquired) = waited.expect("no panic");
        let guard = acquired.expect("it gets its turn");
        let least = if renew { expire / 2 } else { expire * 9 / 10 };
        assert_within(guard.remaining(), least..=validity(expire));

        if let Some(server) = store.server() {
            // The record is about as long as this holder's lease, which bounds the wait of others
            // if the holder dies now.
            assert_within(pttl_of(server, "room"), guard.remaining()..=expire);
        }

        drop(guard);
    }
    wait_until_idle(&locks).await;
}

async fn each_waits_for_its_own_timeout(store: TestStore) {
    let locks = warm_manager(&store).await;
    let holder = warm_manager(&store).await;

    // In the first round another manager holds the lock, and in the second the waiters' own does.
    for holder in [&holder, &locks] {
        let guard = holder.acquire("room", &LONG).await.expect("it is free");
        let timeouts = [0, 30, 60, 10, 0, 50, 20];
        let short_waits: Vec<_> = timeouts
            .into_iter()
            .map(|timeout| {
                let timeout = ms(timeout);
                let latest = timeout + 2 * round_trip(&store);
                let waiting = acquiring(&locks, LONG.timeout(timeout));
                tokio::spawn(async move {
                    let start = Instant::now();
                    let result = waiting.await;
                    assert_within(start.elapsed(), timeout..=latest);
                    result
                })
            })
            .collect();
        let long_waits: Vec<_> =
            (0..5).map(|_| tokio::spawn(one_section(locks.clone(), LONG))).collect();
        for waiting in short_waits {
            let error = waiting.await.expect("no panic").expect_err("it is held");
            assert!(error.is_contended(), "{error}");
        }
        assert_eq!(locks.in_hand().keys, 1);

        drop(guard);
        for waiting in long_waits {
            waiting.await.expect("no panic");
        }
        wait_until_idle(&locks).await;
    }

    if let Some(server) = store.server() {
        eventually("the waiting list is empty", || listed(server).is_empty()).await;
    }
}

async fn one_section(locks: LockManager, options: LockOptions) {
    let guard = locks.acquire("room", &options).await.expect("it gets its turn");
    guard.release().await.expect("the store responds");
}

/// The waiter's last request, at its deadline, does not join the waiting list.
#[cfg(feature = "heavy")]
async fn waiter_that_gives_up_leaves_list() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let locks = store.manager().await;

    server.cli(&["SET", "room", "theirs", "NX"]);
    for timeout in 1..100 {
        let options = LONG.timeout(ms(timeout));
        let error = acquiring(&locks, options).await.expect_err("it is held");
        assert!(error.is_contended(), "{error}");
        wait_until_idle(&locks).await;
        assert!(listed(server).is_empty(), "after {timeout} ms");
    }
}
