//! A server that serves reads and refuses writes, as with a full disk or too few replicas.

use cache_lock::LockManager;
use test_support::{Direction, Fault, Proxy, RedisServer};
use tokio::time::sleep;

use crate::common::{
    min_replicas::ignores_min_replicas,
    proxied::connect_through,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT},
    timing::warm_up,
    waiters::{wait_until_idle, wait_until_listed},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] waiter_that_times_out_causes_only_a_few_retries,
        key_is_free_within_a_second_of_the_recovery,
        unanswered_acquisition_is_taken_back_within_a_second_of_the_recovery,
        #[cfg(feature = "heavy")] new_connection_ends_the_pause_of_a_release_at_any_moment;
}

fn require_replicas(server: &RedisServer, count: &str) {
    server.cli(&["CONFIG", "SET", "min-replicas-to-write", count]);
}

async fn manager(server: &RedisServer) -> LockManager {
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    warm_up(&locks).await;
    locks
}

#[cfg(feature = "heavy")]
async fn waiter_that_times_out_causes_only_a_few_retries() {
    let server = RedisServer::start();
    if ignores_min_replicas(&server) {
        return;
    }

    let (holder, waiter) = (manager(&server).await, manager(&server).await);

    // The record expires during the fault, so each release tries to grant the lock.
    let guard = holder.acquire("room", &PATIENT.expire(ms(1000))).await.expect("it is free");
    let fault = async {
        wait_until_listed(&server, 1).await;
        require_replicas(&server, "1");
    };
    let (refused, ()) = tokio::join!(biased; waiter.lock("room"), fault);
    assert!(refused.is_err());
    drop(guard);

    server.cli(&["CONFIG", "RESETSTAT"]);
    for _ in 0..450 {
        sleep(ms(10)).await;
        assert!(server.calls("EVALSHA") <= 20);
    }

    require_replicas(&server, "0");
    wait_until_idle(&waiter).await;
    assert!(waiter.try_lock("room").await.expect("it has recovered").is_some());
}

async fn warm_behind_proxy(server: &RedisServer) -> (Proxy, LockManager) {
    let proxy = Proxy::start(server.port());
    let locks = connect_through(server, &proxy).await;
    warm_up(&locks).await;

    (proxy, locks)
}

async fn unanswered_acquisition_is_taken_back_within_a_second_of_the_recovery() {
    let server = RedisServer::start();
    if ignores_min_replicas(&server) {
        return;
    }

    let (proxy, locks) = warm_behind_proxy(&server).await;

    proxy.set(Direction::Replies, Fault::Swallow);
    let fault = async {
        sleep(ms(10)).await;
        require_replicas(&server, "1");
        proxy.cut();
        proxy.pass();
    };
    let (tried, ()) = tokio::join!(biased; locks.acquire("room", &ONCE), fault);
    sleep(ms(7000)).await;
    assert!(tried.is_err() && server.cli(&["EXISTS", "room"]) == "1");

    require_replicas(&server, "0");
    sleep(ms(1000)).await;
    assert_eq!(server.cli(&["EXISTS", "room"]), "0");
}

#[cfg(feature = "heavy")]
async fn new_connection_ends_the_pause_of_a_release_at_any_moment() {
    let server = RedisServer::start();
    let (proxy, locks) = warm_behind_proxy(&server).await;

    for outage in (1000..3500).step_by(50) {
        let guard = locks.acquire("room", &PATIENT).await.expect("it is free");
        proxy.refuse();
        drop(guard);
        sleep(ms(outage)).await;

        proxy.pass();
        drop(locks.lock("other").await.expect("it reconnects"));
        sleep(ms(150)).await;
        assert_eq!(server.cli(&["EXISTS", "room"]), "0", "after {outage} ms");
    }
}

async fn key_is_free_within_a_second_of_the_recovery() {
    let server = RedisServer::start();
    if ignores_min_replicas(&server) {
        return;
    }

    let locks = manager(&server).await;

    for outage in (7000..11_000).step_by(330) {
        let guard = locks.acquire("room", &PATIENT).await.expect("it is free");
        require_replicas(&server, "1");
        guard.release().await.expect_err("the server refuses it");
        sleep(ms(outage)).await;

        require_replicas(&server, "0");
        sleep(ms(1000)).await;
        assert_eq!(server.cli(&["EXISTS", "room"]), "0", "after {outage} ms");
    }
}
