//! Slots that move from one node to another.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, Ordering::SeqCst},
};

use super::*;
use crate::common::{
    store::{records, release_best_effort},
    waiters::wait_until_idle,
};

const KEY: &str = "room:1";
const FENCE: &str = "room:{room:1}:fence";

/// Leaves a migration open after these keys were moved.
async fn lease_survives(cluster: &Cluster, holder: &LockManager, moved: &[&str]) {
    let rival = manager(cluster).await;
    let guard = hold(holder, KEY, &RENEWED).await;
    let (token, slot) = (guard.token(), cluster.slot(KEY));
    let migration = cluster.open_migration(slot);
    moved.iter().for_each(|key| cluster.move_key(&migration, key));
    assert_renewed(&guard);
    let error = rival.try_acquire(KEY, &PATIENT).await.expect_err("the slot is open");
    assert!(error.is_retryable() && error.to_string().contains(&format!("slot {slot}")), "{error}");
    let brief = PATIENT.timeout(Duration::from_millis(100));
    rival.acquire_unfenced(KEY, &brief).await.expect_err("the lock is held");
    assert!(rival.holder(KEY).await.expect("it can be read").is_some());

    release(guard).await;
    assert_eq!(cluster.primaries().into_iter().map(records).sum::<usize>(), 0);
    cluster.finish(migration);
    let next = hold(&rival, KEY, &PATIENT).await;
    assert!(next.token() > token);
    release(next).await;
    assert_granted(cluster, holder, &rival, KEY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_survives_each_state_of_an_open_migration() {
    let cluster = Cluster::start();
    let holder = manager(&cluster).await;
    for moved in [&[][..], &[KEY], &[FENCE], &[KEY, FENCE]] {
        lease_survives(&cluster, &holder, moved).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shares_survive_an_open_migration() {
    let cluster = Cluster::start();
    let locks = manager(&cluster).await;
    let mut permits = Vec::new();
    for _ in 0..2 {
        permits.push(locks.acquire_permit(KEY, 2, &PATIENT).await.expect("it is free"));
    }
    let migration = cluster.open_migration(cluster.slot(KEY));
    cluster.move_key(&migration, KEY);
    for permit in permits {
        permit.extend(2 * test_support::LONG_LEASE).await.expect("the share has moved");
        assert_eq!(permit.release().await.ok(), Some(ReleaseOutcome::Released));
    }
    assert_eq!(cluster.primaries().into_iter().map(records).sum::<usize>(), 0);
    cluster.finish(migration);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_confirm_a_lease_on_the_importing_node() {
    let cluster = Cluster::with(3, 1, RedisServer::builder);
    let holder = LockManager::builder().replicas(1).connect(&cluster.url()).await.expect("it runs");
    lease_survives(&cluster, &holder, &[KEY]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_is_released_on_both_sides_of_a_migration() {
    let cluster = Cluster::start();
    let locks = manager(&cluster).await;
    let set = locks.acquire_all(["{eu}:1", "{eu}:2"], &PATIENT).await.expect("they are free");
    let migration = cluster.open_migration(cluster.slot("eu"));
    cluster.move_key(&migration, "{eu}:1");
    assert_eq!(set.release().await.expect("the nodes reply"), ReleaseOutcome::Released);
    assert_eq!(cluster.nodes().iter().map(records).sum::<usize>(), 0);
}

/// The release removes the list's last member, and the node then refuses to read the list.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_waiter_in_an_open_slot_does_not_end_pushes() {
    let cluster = Cluster::start();
    let (holder, waiter, node) =
        (manager(&cluster).await, manager(&cluster).await, cluster.primary(cluster.slot(KEY)));
    let guard = hold(&holder, KEY, &PATIENT).await;
    node.cli(&["APPEND", KEY, "+"]);
    node.cli(&["ZADD", &waiting_list(KEY), "1", "cl2:dead.1.0:0"]);
    let migration = cluster.open_migration(cluster.slot(KEY));
    release(guard).await;
    cluster.finish(migration);
    assert_granted(&cluster, &holder, &waiter, KEY).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_whose_reply_is_overdue_is_taken_back_after_its_slot_has_moved() {
    let cluster = Cluster::start();
    let (locks, slot) = (manager(&cluster).await, cluster.slot(KEY));
    cycle(&locks, &[KEY.to_owned()]).await;
    let node = cluster.primary(slot);
    node.stop();
    let hour = PATIENT.timeout(Duration::ZERO).expire(Duration::from_hours(1));
    locks.acquire(KEY, &hour).await.expect_err("the node is silent");
    node.cont();
    cluster.finish(cluster.open_migration(slot));
    wait_until_idle(&locks).await;
    assert_eq!(cluster.nodes().iter().map(records).sum::<usize>(), 0);
}

/// The fence is ahead of every node's clock, so tokens rise only if it moves with its slot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sections_exclude_each_other_while_their_slot_keeps_moving() {
    let cluster = Cluster::start();
    let slot = cluster.slot(KEY);
    cluster.primary(slot).cli(&["SET", FENCE, "8000000000000000"]);
    let shared = Arc::new((
        AtomicBool::new(false),
        AtomicI64::new(8_000_000_000_000_000),
        AtomicBool::new(false),
    ));
    let mut callers = tokio::task::JoinSet::new();
    for _ in 0..3 {
        let (locks, shared) = (manager(&cluster).await, Arc::clone(&shared));
        callers.spawn(async move {
            let (is_inside, last, is_stopped) = &*shared;
            while !is_stopped.load(SeqCst) {
                let guard = hold(&locks, KEY, &PATIENT).await;
                assert!(!is_inside.swap(true, SeqCst), "two holders");
                assert!(last.swap(guard.token().as_i64(), SeqCst) < guard.token().as_i64());
                tokio::time::sleep(Duration::from_millis(2)).await;
                is_inside.store(false, SeqCst);
                release_best_effort(guard).await;
            }
        });
    }
    for round in 0..8 {
        let before = shared.1.load(SeqCst);
        wait_until("sections run", || shared.1.load(SeqCst) > before + 10);
        if round % 2 == 0 || !cluster.migrate_atomically(slot) {
            cluster.finish(cluster.open_migration(slot));
        }
    }
    shared.2.store(true, SeqCst);
    guarded(callers.join_all()).await;
}
