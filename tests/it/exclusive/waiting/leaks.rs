//! Idle keys leave no state behind, and many held locks need few commands.

#![cfg(feature = "heavy")]

use std::time::Duration;

use cache_lock::{LockGuard, LockManager};
use test_support::RedisServer;
use tokio::time::sleep;

use crate::common::{
    simulated::simulated,
    store::{LONG, TestStore, guarded, on_each_store_outside_of_tokio},
    timing::SECOND,
    waiters::{assert_released, wait_until_idle},
};

simulated! {
    alone:
        many_leases_are_extended_together;
}

on_each_store_outside_of_tokio! { idle_keys_leave_nothing }

/// A concurrency that one connection handles well.
const TASKS: usize = 64;

/// Runs `task` for each key. Each key has its own guard against a hang, because the time for all of
/// them depends on the machine's load.
async fn in_tasks<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    keys: usize,
    task: impl Fn(usize) -> F + Send + Sync + Clone + 'static,
) -> Vec<T> {
    let tasks: Vec<_> = (0..TASKS)
        .map(|first| {
            let task = task.clone();
            tokio::spawn(async move {
                let mut done = Vec::new();
                for key in (first..keys).step_by(TASKS) {
                    done.push(guarded(task(key)).await);
                }
                done
            })
        })
        .collect();
    let mut done = Vec::new();
    for task in tasks {
        done.extend(task.await.expect("no panic"));
    }
    done
}

async fn cycles(locks: &LockManager, keys: usize) {
    let manager = locks.clone();
    in_tasks(keys, move |key| {
        let locks = manager.clone();
        async move {
            let guard = locks.acquire(format!("room:{key}"), &LONG).await.expect("it is free");
            // A release that takes longer than an attempt continues in the background.
            let _ = guard.release().await;
        }
    })
    .await;
    wait_until_idle(locks).await;
}

#[tokio::main(worker_threads = 2)]
async fn idle_keys_leave_nothing(store: TestStore) {
    let locks = guarded(store.manager()).await;
    let keys = if matches!(store, TestStore::Memory(_)) { 100_000 } else { 10_000 };
    cycles(&locks, keys).await;
    assert_eq!(store.records(), 0);
}

/// Holds `keys` locks at once. Few calls renew their leases, and no lease is lost.
async fn held_at_once(keys: usize, expire: Duration, rounds: u64) {
    let options = LONG.expire(expire);
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let manager = locks.clone();
    let guards = in_tasks(keys, move |key| {
        let locks = manager.clone();

        async move { locks.acquire(format!("room:{key}"), &options).await.expect("it is free") }
    })
    .await;
    let counts = || (server.calls("pexpire"), server.calls("evalsha"));
    let (renewed, calls) = counts();
    sleep(expire / 3 * rounds as u32 + expire / 6).await;

    let after = counts();
    let renewed = after.0 - renewed;
    let calls = after.1 - calls;
    assert_eq!(renewed, keys as u64 * rounds);
    assert!(calls * TASKS as u64 / 2 <= renewed, "{renewed} extensions by {calls} calls");
    assert_eq!(guards.iter().filter(|guard| guard.is_lost()).count(), 0);
    assert_eq!(locks.in_hand().keys, keys);

    assert_eq!(locks.in_hand().leases, keys);

    guards.into_iter().for_each(drop::<LockGuard>);
    assert_released(&locks, &server).await;
}

async fn many_leases_are_extended_together() {
    held_at_once(10_000, 12 * SECOND, 2).await;
}
