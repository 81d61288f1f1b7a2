//! G5: no caller waits for a lock that is only offered to callers that are not polled.

use std::time::Duration;

use cache_lock::{LockError, LockManager, LockOptions};
use futures_util::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::{assert_pending, poll_once, slowly},
    simulated::{ms, simulated},
    store::{LONG, TestStore},
    timing::{ATTEMPT, HEAD_START, SECOND, assert_within, warm_manager},
    waiters::{Offer, acquiring},
};

simulated! {
    each_store:
        consumer_of_buffered_calls_takes_their_lock,
        slow_caller_alone_gets_its_lock_with_most_of_its_lease,
        parked_inner_call_blocks_no_other,
        rarely_polled_caller_keeps_no_other_manager_out,
        call_passes_many_parked_waiters;
}

async fn section(locks: &LockManager, options: LockOptions) -> Result<(), LockError> {
    locks.run("room", &options, async |_| sleep(Duration::from_millis(5)).await).await
}

async fn consumer_of_buffered_calls_takes_their_lock(store: TestStore) {
    let locks = store.manager().await;
    let mut calls = stream::iter(0..12).map(|_| locks.acquire("room", &LONG)).buffer_unordered(12);

    while let Some(guard) = calls.next().await {
        drop(guard.expect("no section runs for long"));
        section(&locks, LONG).await.expect("no section runs");
    }
}

/// After the head start, 1, 2, 4 and so on waiters are woken every 20 ms. The tenth round reaches
/// the last one.
async fn call_passes_many_parked_waiters(store: TestStore) {
    let locks = warm_manager(&store).await;
    let holder = locks.acquire("room", &LONG).await.expect("it is free");
    let mut parked: Vec<_> = (0..1000).map(|_| acquiring(&locks, LONG)).collect();

    parked.iter_mut().for_each(assert_pending);

    let offer = Offer::watch(&mut parked[0]);
    drop(holder);
    let _guard = locks.acquire("room", &LONG).await.expect("no section runs");
    assert_within(offer.age(), HEAD_START..=HEAD_START + 9 * ms(20));
}

/// Its delay is longer than any offer.
async fn slow_caller_alone_gets_its_lock_with_most_of_its_lease(store: TestStore) {
    let locks = store.manager().await;
    let call = async |key, options| {
        let guard = slowly(SECOND * 2, locks.acquire(key, &options)).await.expect("it is free");
        assert!(guard.remaining() > SECOND * 3, "{key}: {:?}", guard.remaining());
    };

    let options = LONG.expire(SECOND * 5);
    tokio::join!(call("renewed", options), call("unrenewed", options.renew(false)));
}

/// The caller is polled only when the test says so. However many offers it misses, the other
/// manager gets the lock within one attempt.
async fn rarely_polled_caller_keeps_no_other_manager_out(store: TestStore) {
    let here = store.manager().await;
    let there = store.manager().await;
    let mut rare = acquiring(&here, LONG.timeout(Duration::MAX));

    for _ in 0..6 {
        let start = Instant::now();
        let holder = there.acquire("room", &LONG).await.expect("no section runs");
        assert_within(start.elapsed(), Duration::ZERO..=ATTEMPT);

        assert_pending(&mut rare);
        drop(holder);

        // Time for the offer.
        sleep(ms(200)).await;
    }
    section(&there, LONG).await.expect("no section runs");
}

async fn parked_inner_call_blocks_no_other(store: TestStore) {
    let locks = store.manager().await;
    let options = LONG.reentrant(true);
    let body = async |_: &_| {
        let mut first = Box::pin(section(&locks, options));
        let mut parked = Box::pin(section(&locks, options));
        assert!(poll_once(first.as_mut()).await.is_none());
        assert!(poll_once(parked.as_mut()).await.is_none());

        first.await?;
        section(&locks, options).await?;
        parked.await
    };

    locks.run("room", &options, body).await.expect("it is free").expect("each gets its turn");
}
