//! Hundreds of permits take few requests.

use std::time::Duration;

use cache_lock::{LockManager, SharedGuard};
use futures_util::future::{join_all, try_join_all};
use test_support::{Cluster, LONG_LEASE, RedisServer};

use crate::common::{
    poll::poll_once,
    simulated::simulated,
    store::{PATIENT, guarded},
    waiters::assert_released,
};

simulated! {
    alone:
        leases_of_different_lengths_share_a_request,
        releases_share_a_script_under_a_namespace;
}

const KEY: &str = "room";

/// All callers arrive before the first reply. Every second one has a longer lease.
async fn acquire(locks: &LockManager, server: &RedisServer, permits: u32) -> Vec<SharedGuard> {
    let call = async |number: u32| {
        locks.acquire_permit(KEY, 1000, &PATIENT.expire(LONG_LEASE * (1 + number % 2))).await
    };
    let mut calls: Vec<_> = (0..permits).map(|number| Box::pin(call(number))).collect();
    server.stop();
    for call in &mut calls {
        assert!(poll_once(call.as_mut()).await.is_none());
    }
    server.cont();
    guarded(try_join_all(calls)).await.expect("there are enough permits")
}

async fn leases_of_different_lengths_share_a_request() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");

    let held = acquire(&locks, &server, 200).await;
    assert_eq!(server.calls("evalsha"), 3);

    let record = server.cli(&["GET", KEY]);
    let ends = record.split(' ').filter_map(|entry| entry.split_once('=')?.1.parse::<u64>().ok());
    let ends: Vec<_> = ends.collect();
    assert!(
        ends.is_sorted() && ends[100] - ends[99] > LONG_LEASE.as_millis() as u64 / 2,
        "{record}"
    );
    assert_eq!(held.iter().filter(|permit| permit.remaining() > LONG_LEASE).count(), 100);
}

async fn releases_share_a_script_under_a_namespace() {
    let server = RedisServer::start();
    let builder = LockManager::builder().namespace("shop");
    let locks = builder.connect(&server.url()).await.expect("the server runs");
    let held = acquire(&locks, &server, 1000).await;

    let before = server.calls("evalsha");
    server.stop();
    drop(held);
    server.cont();
    assert_released(&locks, &server).await;
    assert_eq!(server.calls("evalsha") - before, 11 + 3, "three are repeated after NOSCRIPT");
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_of_a_cluster_confirm_the_permits_of_a_key_together() {
    let cluster = Cluster::with(1, 1, RedisServer::builder);
    // On real time, a slow machine must not make a request time out, and so be repeated.
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(30));
    let locks = builder.replicas(1).connect(&cluster.url()).await.expect("the cluster runs");
    let primary = cluster.primary(cluster.slot(KEY));
    let held = acquire(&locks, primary, 1000).await;
    let scripts = primary.calls("eval") + primary.calls("evalsha");
    assert!(scripts < 50, "{scripts}");
    assert!(held.iter().all(|permit| !permit.is_lost()));
    join_all(held.into_iter().map(SharedGuard::release)).await;
}
