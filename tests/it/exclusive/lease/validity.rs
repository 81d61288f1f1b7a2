//! A lease counts from the send time of its request, since the holder cannot know when the server
//! began to count.

use std::time::{Duration, Instant};

use cache_lock::{BackendErrorKind, LockError, LockManager};
use test_support::{Direction, Fault, Proxy, RedisServer, wait_until};

use super::proxied;
use crate::common::fleet::{PATIENT, guarded, records};

/// The delay of the server's replies.
const DELAY: Duration = Duration::from_secs(1);
const EXPIRE: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reply_latency_is_subtracted_from_lease() {
    guarded(async {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let builder = LockManager::builder().attempt_timeout(EXPIRE / 2);
        let locks = builder.connect(&server.url_through(proxy.port())).await;
        let locks = locks.expect("the server is there");
        proxy.set(Direction::Replies, Fault::Delay(DELAY));

        let requested_at = Instant::now();
        let guard = locks.acquire("job", &PATIENT.expire(EXPIRE).renew(false)).await;
        let guard = guard.expect("free");
        assert!(Instant::now() >= requested_at + DELAY, "the proxy has delayed the reply");
        assert!(guard.remaining() <= EXPIRE - DELAY, "{:?}", guard.remaining());

        guard.extend(2 * EXPIRE).await.expect("held");
        assert!(guard.remaining() > EXPIRE);
        assert!(guard.remaining() <= 2 * EXPIRE - DELAY, "{:?}", guard.remaining());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_slower_than_lease_grant_nothing() {
    guarded(async {
        let (server, proxy, locks) = proxied().await;
        let options = PATIENT.expire(Duration::from_millis(300)).timeout(2 * DELAY);
        drop(locks.acquire("other", &PATIENT).await.expect("free"));
        proxy.set(Direction::Replies, Fault::Delay(DELAY));
        let error = locks.acquire("job", &options).await.expect_err("no reply is of use");
        let LockError::Backend { source, .. } = &error else { panic!("{error}") };
        assert_eq!(source.kind(), BackendErrorKind::Timeout);
        proxy.pass();
        wait_until("all is given back", || locks.in_hand().tasks == 0 && records(&server) == 0);
    })
    .await;
}

/// The reply arrives in time, but the caller's thread is blocked until the lease has expired.
/// Another thread serves the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reply_that_is_read_too_late_grants_nothing() {
    guarded(async {
        let (server, proxy, locks) = proxied().await;
        let expire = Duration::from_secs(2);
        let options = PATIENT.expire(expire).timeout(Duration::ZERO);
        // Load the script, so that the acquisition takes a single request.
        locks.acquire("other", &PATIENT).await.expect("free").release().await.expect("no failure");
        server.cli(&["CONFIG", "RESETSTAT"]);
        // Delay the reply, so that the first poll does not see it.
        proxy.set(Direction::Replies, Fault::Delay(Duration::from_millis(50)));
        let acquiring = locks.acquire("job", &options);
        let (acquired, ()) = tokio::join!(biased; acquiring, async {
            wait_until("it is granted", || server.calls("set") > 0);
            std::thread::sleep(expire * 9 / 8);
        });
        let error = acquired.expect_err("its lease has expired");
        let LockError::Backend { source, .. } = &error else { panic!("{error}") };
        assert_eq!(source.kind(), BackendErrorKind::Stalled);
        wait_until("all is given back", || locks.in_hand().tasks == 0 && records(&server) == 0);
    })
    .await;
}
