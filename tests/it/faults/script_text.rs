//! A server that does not know a script gets its text with one request, and not with all.

use cache_lock::{LockGuard, LockManager};
use futures_util::future::try_join_all;
use test_support::{Cluster, Data, Direction, Proxy, RedisServer, wait_until};
use tokio::time::sleep;

use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, release},
};

simulated! {
    alone: #[cfg(feature = "heavy")] leases_on_a_cluster_are_checked_with_few_bytes;
}

const LEASES: u64 = 300;

fn received(node: &RedisServer) -> u64 {
    let statistics = node.cli(&["INFO", "stats"]);
    let bytes = statistics.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:"));
    bytes.and_then(|bytes| bytes.trim().parse().ok()).expect("the server counts its bytes")
}

/// On a cluster, each lease has a request of its own, of about 170 bytes without the script.
#[cfg(feature = "heavy")]
async fn leases_on_a_cluster_are_checked_with_few_bytes() {
    let cluster = Cluster::start();
    let nodes = cluster.nodes();
    let locks = LockManager::connect(&cluster.url()).await.expect("the cluster runs");
    let calls = (0..LEASES).map(|room| locks.acquire(format!("room:{room}"), &PATIENT));
    let held = try_join_all(calls).await.expect("they are free");

    let before: u64 = nodes.iter().map(received).sum();
    for node in nodes {
        node.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    sleep(ms(1000)).await;

    let after_close = (nodes.iter().map(received).sum::<u64>() - before) / LEASES;
    assert!((150..800).contains(&after_close), "{after_close} bytes for each lease");

    // The restart resets that node's count.
    let before: u64 = nodes[..2].iter().map(received).sum();
    nodes[2].restart_node(Data::Keep).await;
    sleep(ms(1000)).await;

    let after_restart = (nodes.iter().map(received).sum::<u64>() - before) / LEASES;
    assert!((150..1000).contains(&after_restart), "{after_restart} bytes for each lease");
    assert!(!held.iter().any(LockGuard::is_lost));
}

fn replicated() -> [RedisServer; 2] {
    let primary = RedisServer::builder().config("repl-diskless-sync-delay", "0").start();
    let replica = RedisServer::builder().replica_of(&primary).start();

    wait_until("the replica follows", || primary.cli(&["INFO", "replication"]).contains("online"));
    [primary, replica]
}

#[tokio::test]
async fn confirmation_by_a_replica_takes_few_bytes() {
    let [primary, _replica] = replicated();
    let proxy = Proxy::start(primary.port());
    let builder = LockManager::builder().replicas(1).attempt_timeout(ms(30_000));
    let locks = builder.connect(&primary.url_through(proxy.port())).await.expect("it runs");
    release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;

    let before = proxy.bytes(Direction::Requests);
    release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;

    let bytes = proxy.bytes(Direction::Requests) - before;
    assert!(bytes < 1000, "{bytes}");
}

/// Newer servers take a replica for up to date if the connection has written nothing since.
#[tokio::test]
async fn frozen_replica_confirms_nothing_after_the_scripts_are_flushed() {
    let [primary, replica] = replicated();
    let locks = LockManager::builder().replicas(1).connect(&primary.url()).await.expect("it runs");
    let _first = locks.acquire("first", &PATIENT).await.expect("it is free");

    replica.stop();
    primary.cli(&["SCRIPT", "FLUSH"]);
    let refused = locks.acquire("second", &ONCE).await.expect_err("no replica has the lock");
    assert!(refused.is_retryable() && !refused.is_contended(), "{refused}");

    replica.cont();
    primary.cli(&["SCRIPT", "FLUSH"]);
    release(locks.acquire("third", &PATIENT).await.expect("the replica is back")).await;
}
