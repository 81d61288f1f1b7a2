//! The local queue of one process: order, cost and fencing tokens.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use cache_lock::{LockGuard, LockManager};
use test_support::RedisServer;
use tokio::{task::JoinHandle, time::Instant};

use crate::common::{
    poll::assert_pending,
    simulated::simulated,
    store::{LONG, TestStore, guarded},
    timing::{SECOND, warm_up},
    waiters::{acquiring, wait_until_idle},
};

simulated! {
    each_store:
        first_caller_is_served_first,
        zero_timeouts_end_at_once;
    alone:
        hundreds_of_sections_cost_few_commands;
}

/// The caller's index and the fencing token of each section, in order.
type Sections = Arc<Mutex<Vec<(usize, i64)>>>;

/// Queues `callers` callers in the order of their indices, each with one section.
fn line(locks: &LockManager, callers: usize, sections: &Sections) -> Vec<JoinHandle<()>> {
    (0..callers)
        .map(|number| {
            let mut waiting = acquiring(locks, LONG);
            // The first poll joins the queue.
            assert_pending(&mut waiting);
            let sections = Arc::clone(sections);
            tokio::spawn(async move {
                let guard = waiting.await.expect("it gets its turn");
                note(&sections, number, &guard);
                guard.release().await.expect("the store responds");
            })
        })
        .collect()
}

fn note(sections: &Sections, number: usize, guard: &LockGuard) {
    sections.lock().expect("no panic").push((number, guard.token().as_i64()));
}

async fn all(line: Vec<JoinHandle<()>>) {
    for caller in line {
        guarded(caller).await.expect("no panic");
    }
}

fn assert_rising(sections: &Sections, count: usize) {
    let sections = sections.lock().expect("no panic");
    assert_eq!(sections.len(), count);
    assert!(sections.is_sorted_by(|before, after| before.1 < after.1), "{sections:?}");
}

/// The last fencing token that was reserved, and the server's time in microseconds after that.
fn fence_and_time(server: &RedisServer) -> (i64, i64) {
    let fence = server.cli(&["GET", "room:{room}:fence"]).parse().expect("a number");
    let time = "local time = redis.call('TIME') return time[1] * 1000000 + time[2]";
    (fence, server.cli(&["EVAL", time, "0"]).parse().expect("a number"))
}

async fn first_caller_is_served_first(store: TestStore) {
    let locks = store.manager().await;
    let sections = Sections::default();
    let guard = locks.acquire("room", &LONG).await.expect("it is free");

    let line = line(&locks, 300, &sections);
    drop(guard);
    all(line).await;

    assert_rising(&sections, 300);

    let order: Vec<_> =
        sections.lock().expect("no panic").iter().map(|&(number, _)| number).collect();
    assert!(order.is_sorted(), "{order:?}");
    wait_until_idle(&locks).await;
    assert_eq!(store.records(), 0);
}

/// These calls send no request, since the process knows that it holds the lock.
async fn zero_timeouts_end_at_once(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("room", &LONG).await.expect("it is free");

    // Each request starts as EVALSHA. EVAL is not counted, since it also probes new connections.
    let calls = || store.server().map(|server| server.calls("evalsha"));
    let start = Instant::now();
    let before = calls();

    for _ in 0..100 {
        let taken = locks.try_acquire("room", &LONG).await.expect("the store is not needed");
        assert!(taken.is_none(), "two hold it");
    }
    assert_eq!(calls(), before);
    assert_eq!(start.elapsed(), Duration::ZERO);

    drop(guard);
    wait_until_idle(&locks).await;
}

async fn hundreds_of_sections_cost_few_commands() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    warm_up(&locks).await;
    let sections = Sections::default();
    let guard = locks.acquire("room", &LONG).await.expect("it is free");
    let line = line(&locks, 1000, &sections);
    let before = server.calls("evalsha");

    drop(guard);
    all(line).await;
    wait_until_idle(&locks).await;
    assert_rising(&sections, 1000);

    let calls = server.calls("evalsha") - before;
    assert_eq!(calls, 2, "one pass reserves the fencing tokens, and one request releases");

    let (fence, time) = fence_and_time(&server);
    assert!(fence <= time, "{fence} is ahead of the time {time}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lone_caller_reserves_one_fencing_token() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let mut last = 0;
    for _ in 0..20 {
        let guard = locks.acquire("room", &LONG).await.expect("it is free");
        let (fence, time) = fence_and_time(&server);
        assert_eq!(guard.token().as_i64(), fence);
        assert!(last < fence && fence <= time);
        last = fence;
        guard.release().await.expect("the server responds");
    }
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_rise_between_managers() {
    let server = RedisServer::start();
    let (sections, mut callers) = (Sections::default(), Vec::new());
    for _ in 0..2 {
        let locks = LockManager::connect(&server.url()).await.expect("the server runs");
        for number in 0..50 {
            let (locks, sections) = (locks.clone(), Arc::clone(&sections));
            callers.push(tokio::spawn(async move {
                for _ in 0..20 {
                    let guard = locks.acquire("room", &LONG).await.expect("it gets its turn");
                    note(&sections, number, &guard);
                    guard.release().await.expect("the server responds");
                }
            }));
        }
    }
    all(callers).await;
    assert_rising(&sections, 2000);
    let (fence, time) = fence_and_time(&server);
    assert!(fence <= time, "{fence} is ahead of the time {time}");
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_keep_rising_after_data_loss() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let sections = Sections::default();
    for round in 1..=10 {
        let guard = locks.acquire("room", &LONG).await.expect("it is free");
        note(&sections, 0, &guard);
        let line = line(&locks, 200, &sections);
        drop(guard);
        all(line).await;
        wait_until_idle(&locks).await;
        server.cli(&["FLUSHALL"]);
        assert_rising(&sections, round * 201);
    }
}

/// Callers with incompatible leases each need a request. Each request reserves a fencing token for
/// every waiter, so the tokens advance far faster than the clock.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocks_that_are_reserved_faster_than_time_goes_by() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server runs");
    let sections = Sections::default();
    let guard = locks.acquire("room", &LONG).await.expect("it is free");
    let line: Vec<_> = (0..3000)
        .map(|number| {
            let expire = if number % 2 == 0 { 3600 * SECOND } else { 600 * SECOND };
            let mut waiting = acquiring(&locks, LONG.expire(expire).timeout(Duration::MAX));
            assert_pending(&mut waiting);
            let sections = Arc::clone(&sections);
            tokio::spawn(async move {
                let guard = waiting.await.expect("it gets its turn");
                note(&sections, number, &guard);
            })
        })
        .collect();
    let before = server.calls("evalsha");
    drop(guard);
    all(line).await;
    let (fence, time) = fence_and_time(&server);
    assert!(fence <= time, "{fence} is ahead of the time {time}");
    assert_rising(&sections, 3000);
    assert!(server.calls("evalsha") - before >= 2900, "they were handed the lock");
    wait_until_idle(&locks).await;
}
