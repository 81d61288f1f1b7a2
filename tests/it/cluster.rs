//! Redis Cluster. The store suite runs on a cluster as well.

mod connecting;
mod failures;
mod migration;

use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockOptions, ReleaseOutcome};
use test_support::{Cluster, RedisServer, wait_until};

use crate::common::fleet::{PATIENT, guarded};

/// A lease that is lost within the test unless it is renewed.
const RENEWED: LockOptions = PATIENT.expire(Duration::from_secs(3));

async fn manager(cluster: &Cluster) -> LockManager {
    LockManager::connect(&cluster.url()).await.expect("the cluster runs")
}

async fn hold(locks: &LockManager, key: &str, options: &LockOptions) -> LockGuard {
    guarded(locks.acquire(key, options)).await.unwrap_or_else(|error| panic!("{error}"))
}

async fn release(guard: LockGuard) {
    assert_eq!(guard.release().await.expect("the node replies"), ReleaseOutcome::Released);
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
