//! A lease counts from the send time of its request, since the holder cannot know when the server
//! began to count.

use std::time::Duration;

use cache_lock::{BackendErrorKind, LockError};
use test_support::{Direction, Fault, eventually, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::poll_once,
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, records},
    timing::{validity, warm_up},
};

simulated! {
    alone:
        reply_latency_is_subtracted_from_lease,
        replies_slower_than_lease_grant_nothing,
        no_lock_if_the_reply_is_polled_after_the_lease_expires;
}

/// The delay of the server's replies.
const DELAY: Duration = ms(500);
const EXPIRE: Duration = Duration::from_secs(20);

async fn reply_latency_is_subtracted_from_lease() {
    let (_server, proxy, locks) = behind_proxy().await;
    warm_up(&locks).await;
    proxy.set(Direction::Replies, Fault::Delay(DELAY));

    let requested_at = Instant::now();
    let guard = locks.acquire("job", &PATIENT.expire(EXPIRE).renew(false)).await;
    let guard = guard.expect("free");
    assert_eq!(requested_at.elapsed(), DELAY + ROUND_TRIP);
    assert_eq!(guard.remaining(), validity(EXPIRE) - DELAY - ROUND_TRIP);

    guard.extend(2 * EXPIRE).await.expect("held");
    assert_eq!(guard.remaining(), validity(2 * EXPIRE) - DELAY - ROUND_TRIP);
}

async fn replies_slower_than_lease_grant_nothing() {
    let (server, proxy, locks) = behind_proxy().await;
    let options = PATIENT.expire(ms(300)).timeout(4 * DELAY);

    drop(locks.acquire("other", &PATIENT).await.expect("free"));
    proxy.set(Direction::Replies, Fault::Delay(DELAY));
    let start = Instant::now();
    let error = locks.acquire("job", &options).await.expect_err("no reply is of use");
    assert_eq!(start.elapsed(), 4 * DELAY);
    let LockError::Backend { source, .. } = &error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Timeout);

    proxy.pass();
    eventually("all is given back", || locks.in_hand().tasks == 0 && records(&server) == 0).await;
}

/// The reply arrives in time, but the caller is not polled until the lease has expired.
async fn no_lock_if_the_reply_is_polled_after_the_lease_expires() {
    let (server, _proxy, locks) = behind_proxy().await;
    let expire = Duration::from_secs(2);
    let options = PATIENT.expire(expire).timeout(Duration::ZERO);

    // Load the script, so that the acquisition takes a single request.
    locks.acquire("other", &PATIENT).await.expect("free").release().await.expect("no failure");
    server.cli(&["CONFIG", "RESETSTAT"]);

    let mut acquiring = Box::pin(locks.acquire("job", &options));
    assert!(poll_once(acquiring.as_mut()).await.is_none());
    eventually("it is granted", || server.calls("set") > 0).await;
    sleep(expire * 9 / 8).await;

    let error = acquiring.await.expect_err("its lease has expired");
    let LockError::Backend { source, .. } = &error else { panic!("{error}") };
    assert_eq!(source.kind(), BackendErrorKind::Stalled);
    eventually("all is given back", || locks.in_hand().tasks == 0 && records(&server) == 0).await;
}
