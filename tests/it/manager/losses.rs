//! Each lost lock is counted once and logged, and a healthy server causes no loss.

mod endings;
mod false_alarms;
mod reported;

use std::time::Duration;

use cache_lock::{LockGuard, LockManager, LockOptions, LostReason, OnLost};
use test_support::{RedisServer, eventually};
use tokio::time::sleep;

use crate::common::{
    log::{Log, Record},
    simulated::{ms, simulated},
    store::{PATIENT, TestStore},
    timing::{TICK, warm_manager},
};

simulated! {
    each_store: lost_guard_counts_before_it_is_dropped, body_that_passes_max_hold_counts_at_once;
    alone: eviction_is_counted_and_explained, each_loss_counts_but_few_are_logged,
        set_counts_each_lost_lock_beside_a_local_waiter;
}

fn warnings(log: &Log) -> Vec<Record> {
    log.matching(|record| record.field("warning").contains("lock_lost"))
}

async fn lost_guard_counts_before_it_is_dropped(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT.expire(ms(3000))).await.expect("it is free");

    store.manager().await.force_release("job").await.expect("the store is there");
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert_eq!(locks.stats().lost, 1);

    sleep(ms(5000)).await;
    drop(guard);
    sleep(ms(100)).await;
    assert_eq!(locks.stats().lost, 1);
}

async fn body_that_passes_max_hold_counts_at_once(store: TestStore) {
    let locks = store.manager().await;
    let options = PATIENT.expire(ms(1000)).max_hold(ms(2000)).on_lost(OnLost::Finish);
    let body = async |_: &LockGuard| {
        sleep(ms(2000) + TICK).await;
        locks.stats().lost
    };

    assert_eq!(locks.run("job", &options, body).await.expect("it finishes"), 1);
    assert_eq!(locks.stats().lost, 1);
}

async fn eviction_is_counted_and_explained() {
    let log = Log::record();
    let server = RedisServer::builder().config("maxmemory-policy", "volatile-lru").start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let body = async |_: &LockGuard| {
        server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
        eventually("the lock is evicted", || server.cli(&["EXISTS", "job"]) == "0").await;
    };

    assert!(locks.run("job", &LockOptions::new(), body).await.expect_err("it is gone").is_lost());

    assert_eq!(locks.stats().lost, 1);
    let [warning] = &warnings(&log)[..] else { panic!("{:?}", warnings(&log)) };
    assert_eq!(warning.field("key"), "job");
    for word in ["evicted", "`cache-lock doctor`"] {
        assert!(warning.message().contains(word), "{warning:?}");
    }
}

async fn each_loss_counts_but_few_are_logged() {
    let log = Log::record();
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let lose_one = || locks.run("job", &PATIENT, async |_| server.cli(&["DEL", "job"]));

    for _ in 0..100 {
        lose_one().await.expect_err("it is lost");
    }
    sleep(Duration::from_secs(10)).await;
    lose_one().await.expect_err("it is lost");

    assert_eq!(locks.stats().lost, 101);
    let unlogged =
        Vec::from_iter(warnings(&log).iter().map(|log| log.field("unlogged").to_owned()));
    assert_eq!(unlogged, ["", "99", ""]);
}

/// The locks of a set share an owner token, and the waiter's pass releases it for one of them.
async fn set_counts_each_lost_lock_beside_a_local_waiter() {
    let store = TestStore::redis();
    let locks = warm_manager(&store).await;
    let set = locks.acquire_all(["hall", "room"], &PATIENT).await.expect("they are free");
    let holder = async {
        sleep(ms(20)).await;
        store.server().expect("it has one").cli(&["DEL", "room"]);
        locks.force_release("hall").await.expect("the server runs");

        sleep(ms(20)).await;
        set.release().await.expect("the server runs");
    };

    let (next, ()) = tokio::join!(biased; locks.acquire("hall", &PATIENT), holder);
    drop(next.expect("the lock was freed"));
    assert_eq!(locks.stats().lost, 2);
}
