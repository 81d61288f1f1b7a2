//! Redis Cluster. Each test in `on_each_store!` runs on a cluster as well.

mod changes;
mod connecting;
mod databases;
mod failures;
mod identity;
mod migration;
mod one_shard;
mod scripted;

use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockManagerBuilder, LockOptions, ReleaseOutcome};
use test_support::{Cluster, RedisBuilder, RedisServer, wait_until};

use crate::common::store::{PATIENT, guarded, release};

/// A lease that is lost within the test unless it is renewed.
const RENEWED: LockOptions = PATIENT.expire(Duration::from_secs(3));

async fn manager(cluster: &Cluster) -> LockManager {
    LockManager::connect(&cluster.url()).await.expect("the cluster runs")
}

fn quick_to_fail_over() -> RedisBuilder {
    RedisServer::builder().config("cluster-node-timeout", "2000")
}

fn never_failing_over() -> RedisBuilder {
    RedisServer::builder().config("cluster-node-timeout", "600000")
}

/// One attempt must be enough, as for a nightly job.
async fn first_try(locks: &LockManager, key: &str) -> LockGuard {
    let guard = locks.try_acquire(key, &PATIENT).await.unwrap_or_else(|error| panic!("{error}"));
    guard.expect("it is free")
}

/// A manager whose attempts are long enough for a busy machine, and which does not refresh its map
/// during a test.
fn unhurried() -> LockManagerBuilder {
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(20));
    builder.cluster_refresh(Duration::from_hours(1))
}

async fn hold(locks: &LockManager, key: &str, options: &LockOptions) -> LockGuard {
    guarded(locks.acquire(key, options)).await.unwrap_or_else(|error| panic!("{error}"))
}

/// Acquires and releases each lock. Returns the fencing tokens.
async fn cycle(locks: &LockManager, keys: &[String]) -> Vec<i64> {
    let mut tokens = Vec::new();
    for key in keys {
        let guard = hold(locks, key, &PATIENT).await;
        tokens.push(guard.token().as_i64());
        release(guard).await;
    }
    tokens
}

/// Waits until a lease has outlasted its length, which takes at least three renewals.
fn assert_renewed(guard: &LockGuard) {
    let (mut left, mut renewals) = (guard.remaining(), 0);
    wait_until("it is renewed", || {
        renewals += u32::from(guard.remaining() > left);
        left = guard.remaining();
        renewals == 4 || guard.is_lost()
    });
    assert!(!guard.is_lost(), "{guard:?}");
}

fn waiting_list(key: &str) -> String {
    format!("room:{{{key}}}:waiting")
}

fn wait_until_listed(node: &RedisServer, key: &str, managers: usize) {
    let list = waiting_list(key);
    wait_until("they are on the list", || node.cli(&["ZCARD", &list]) == managers.to_string());
}

/// Hands a lock from one manager to another, and checks that a grant did that.
async fn assert_granted(cluster: &Cluster, holder: &LockManager, waiter: &LockManager, key: &str) {
    let node = cluster.primary(cluster.slot(key));
    let guard = hold(holder, key, &PATIENT).await;
    let (locks, wanted) = (waiter.clone(), key.to_owned());
    let waiting = tokio::spawn(async move { hold(&locks, &wanted, &PATIENT).await });
    wait_until_listed(node, key, 1);
    release(guard).await;
    assert_eq!(node.cli(&["EXISTS", key]), "1", "the release has granted the lock");
    release(waiting.await.expect("no panic")).await;
}
