//! Statistics and health checks.

use std::assert_matches;

use cache_lock::{LockError, LockManager, LockOptions, LockStats};
use test_support::RedisServer;
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, on_each_store},
    timing::validity,
};

on_each_store!(store_is_there);

simulated! {
    each_store: how_calls_end_is_counted, guard_knows_how_long_it_was_waited_for;
}

async fn how_calls_end_is_counted(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");
    let soon = LockOptions::new().timeout(ms(10));
    let error = locks.acquire("job", &soon).await.expect_err("it is held");
    assert!(error.is_contended(), "{error}");

    guard.release().await.expect("the store responds");

    let guard = locks.acquire("job", &SHORT_LEASE).await.expect("it is free");
    sleep(validity(SHORT)).await;
    assert!(guard.is_lost());
    drop(guard);

    let LockStats { acquired, contended, failed, lost, .. } = locks.stats();
    assert_eq!((acquired, contended, failed, lost), (2, 1, 0, 1));
}

async fn guard_knows_how_long_it_was_waited_for(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");

    let start = Instant::now();
    let second = locks.acquire("job", &PATIENT);
    let second = tokio::join!(second, async {
        sleep(ms(30)).await;
        drop(guard);
    });
    let waited = second.0.expect("its turn has come").waited();
    assert_eq!(waited, start.elapsed());
    assert!(waited >= ms(30), "{waited:?}");
}

async fn store_is_there(store: TestStore) {
    let locks = store.manager().await;
    locks.ping().await.expect("it responds");
    assert_eq!(store.records(), 0, "nothing is left of it");
    locks.shutdown().await;
    assert_matches!(locks.ping().await, Err(LockError::ShutDown));
}

#[tokio::test]
async fn server_that_has_gone_does_not_respond() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    locks.ping().await.expect("it responds");
    drop(server);
    let error = locks.ping().await.expect_err("it does not");
    assert_matches!(error, LockError::Ping { .. }, "{error}");
}

#[tokio::test]
async fn unreachable_servers_are_counted() {
    let locks = LockManager::builder().connect_lazy("redis://127.0.0.1:1").expect("the URL is one");
    let error =
        locks.try_acquire("job", &LockOptions::new()).await.expect_err("there is no server");
    assert_matches!(error, LockError::Backend { .. }, "{error}");
    assert_eq!(locks.stats().failed, 1);
}
