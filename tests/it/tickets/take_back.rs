//! A lock whose ticket no caller has received does not stay taken.

use std::{assert_matches, time::Duration};

use cache_lock::{LockError, LockManager, MemoryStore};
use test_support::{Direction, Fault, Proxy, RedisServer, eventually, wait_until};
use tokio::time::{Instant, sleep};

use super::ATTEMPT;
use crate::common::{
    poll::poll_once,
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, release},
    waiters::wait_until_idle,
};

simulated! {
    alone:
        failed_ticket_is_taken_back,
        cancelled_ticket_is_taken_back,
        own_waiter_follows_a_cancelled_ticket_at_once,
        failed_ticket_respects_hold_at_least;
}

async fn warm_behind_proxy() -> (RedisServer, Proxy, LockManager) {
    let (server, proxy, locks) = behind_proxy().await;
    // The server learns the script, so that it executes the next `keep` at once.
    let guard = locks.acquire("other", &PATIENT).await.expect("it is free");
    guard.into_ticket().await.expect("it is held");
    (server, proxy, locks)
}

async fn failed_ticket_is_taken_back() {
    for held in [Direction::Replies, Direction::Requests] {
        let (server, proxy, locks) = warm_behind_proxy().await;
        let guard = locks.acquire("job", &PATIENT).await.expect("it is free");

        proxy.set(held, Fault::Hold);
        let start = Instant::now();
        let error = guard.into_ticket().await.expect_err("no reply arrives");
        assert_eq!(start.elapsed(), ATTEMPT);
        assert_matches!(error, LockError::Backend { .. }, "{error}");
        assert_eq!(server.cli(&["GET", "job"]).ends_with('k'), held == Direction::Replies);

        proxy.pass();
        release(locks.acquire("job", &PATIENT).await.expect("no one has the ticket")).await;
        wait_until_idle(&locks).await;
    }
}

async fn cancelled_ticket_is_taken_back() {
    let (server, proxy, locks) = warm_behind_proxy().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");

    proxy.set(Direction::Replies, Fault::Hold);
    let mut call = Box::pin(guard.into_ticket());
    assert!(poll_once(call.as_mut()).await.is_none());
    eventually("the lock is kept", || server.cli(&["GET", "job"]).ends_with('k')).await;

    drop(call);
    proxy.pass();
    eventually("the lock is free", || server.cli(&["EXISTS", "job"]) == "0").await;
}

async fn own_waiter_follows_a_cancelled_ticket_at_once() {
    let (_server, _proxy, locks) = warm_behind_proxy().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");
    let mut waiter = Box::pin(locks.acquire("job", &PATIENT));
    assert!(poll_once(waiter.as_mut()).await.is_none());

    // The ticket is ready but not received, and the waiter has found the lock taken.
    let mut call = Box::pin(guard.into_ticket());
    assert!(poll_once(call.as_mut()).await.is_none());
    sleep(ms(5500)).await;

    let start = Instant::now();
    drop(call);
    let _next = waiter.await.expect("no one has the ticket");
    assert!(start.elapsed() <= ms(10), "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ticket_that_a_full_server_refuses_is_taken_back() {
    let server = RedisServer::builder().config("maxmemory-policy", "noeviction").start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");
    server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    guard.into_ticket().await.expect_err("the server is full");
    wait_until("the lock is free", || server.cli(&["EXISTS", "job"]) == "0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ticket_that_fails_in_memory_is_taken_back() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let guard = locks.acquire("job", &PATIENT).await.expect("it is free");
    store.fail();
    guard.into_ticket().await.expect_err("the store is down");
    store.recover();
    assert!(store.is_empty());
}

async fn failed_ticket_respects_hold_at_least() {
    let (server, proxy, locks) = warm_behind_proxy().await;
    let options = PATIENT.hold_at_least(Duration::from_mins(5));
    let guard = locks.acquire("job", &options).await.expect("it is free");

    proxy.set(Direction::Replies, Fault::Hold);
    let start = Instant::now();
    guard.into_ticket().await.expect_err("no reply arrives");
    assert_eq!(start.elapsed(), ATTEMPT);

    proxy.pass();
    wait_until_idle(&locks).await;
    assert_eq!(server.cli(&["EXISTS", "job"]), "1");
}
