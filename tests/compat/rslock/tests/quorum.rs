//! G12: rslock and cache-lock exclude each other on the same three servers.

use std::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use cache_lock::{LockManager, LockOptions};
use test_support::{LONG_LEASE, RedisServer};

const PATIENT: LockOptions = LockOptions::new().timeout(Duration::from_mins(1)).expire(LONG_LEASE);

async fn start() -> ([RedisServer; 3], LockManager, rslock::LockManager) {
    let servers = [(); 3].map(|()| RedisServer::start());
    let urls = servers.each_ref().map(RedisServer::url);
    let ours = LockManager::builder()
        .restart_wait(Duration::ZERO)
        .connect_quorum(&urls)
        .await
        .expect("the servers are running");
    (servers, ours, rslock::LockManager::new(urls.to_vec()))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_is_refused_while_the_other_holds_the_lock() {
    let (_servers, ours, mut theirs) = start().await;
    theirs.set_retry(3, Duration::from_millis(5));
    let guard = ours.acquire("room", &PATIENT).await.expect("free");
    assert!(theirs.lock(b"room", LONG_LEASE).await.is_err());
    guard.release().await.expect("no failure");

    let lock = theirs.lock(b"room", LONG_LEASE).await.expect("the lock was released");
    assert!(ours.try_lock("room").await.expect("no failure").is_none());
    theirs.unlock(&lock).await;
    assert!(ours.try_lock("room").await.expect("no failure").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn sections_of_both_never_overlap() {
    let (_servers, ours, mut theirs) = start().await;
    theirs.set_retry(20_000, Duration::from_millis(3));
    let is_held = AtomicBool::new(false);
    let section = async || {
        assert!(!is_held.swap(true, SeqCst));
        tokio::time::sleep(Duration::from_millis(1)).await;
        is_held.store(false, SeqCst);
    };
    let pause = || tokio::time::sleep(Duration::from_millis(1));
    let here = async {
        for _ in 0..200 {
            ours.run("room", &PATIENT, async |_| section().await)
                .await
                .expect("the libraries take turns");
            pause().await;
        }
    };
    let there = async {
        for _ in 0..200 {
            let lock = theirs.lock(b"room", LONG_LEASE).await.expect("the libraries take turns");
            section().await;
            theirs.unlock(&lock).await;
            pause().await;
        }
    };
    tokio::join!(here, there);
}
