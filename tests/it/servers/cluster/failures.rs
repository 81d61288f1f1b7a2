//! Nodes that are stopped, killed and replaced.

use test_support::{Data, Proxy};

use super::*;
use crate::common::store::release_best_effort;

fn connections(node: &RedisServer) -> u64 {
    let stats = node.cli(&["INFO", "stats"]);
    let count = stats.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
    count.and_then(|count| count.trim().parse().ok()).expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_and_dead_nodes_do_not_affect_a_healthy_shard() {
    let cluster = Cluster::with(3, 1, never_failing_over);
    let (locks, keys) = (manager(&cluster).await, cluster.key_on_each_primary("room"));
    cycle(&locks, &keys).await;
    let [stopped, dead, healthy, replicas @ ..] = cluster.nodes() else { panic!("there are six") };
    let guard = hold(&locks, &keys[2], &RENEWED).await;
    replicas.iter().chain([stopped]).for_each(RedisServer::stop);
    dead.kill();
    let before = connections(healthy);
    for key in keys[..2].iter().cloned() {
        let locks = locks.clone();
        tokio::spawn(async move { locks.acquire(key, &PATIENT).await.map(drop) });
    }
    assert_renewed(&guard);
    release(guard).await;
    for _ in 0..100 {
        release(
            locks.try_acquire(&*keys[2], &PATIENT).await.expect("no failure").expect("it is free"),
        )
        .await;
    }
    assert!(connections(healthy) - before <= 4, "{} connections", connections(healthy) - before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_closes_each_connection_leaves_the_other_shards_their_pushes() {
    let cluster = Cluster::with(3, 0, never_failing_over);
    let keys = cluster.key_on_each_primary("room");
    let [healthy, _, dead] = cluster.nodes() else { panic!("there are three") };
    let holder = manager(&cluster).await;
    let waiter = manager(&cluster).await;
    assert_granted(&cluster, &holder, &waiter, &keys[0]).await;

    // As a proxy does while its server is down.
    dead.kill();
    let proxy = Proxy::start_on(dead.port(), healthy.port());
    proxy.refuse();
    waiter.try_acquire(&*keys[2], &PATIENT).await.expect_err("the node is down");

    assert_granted(&cluster, &holder, &waiter, &keys[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_are_acquired_after_two_failovers_in_a_row() {
    let cluster = Cluster::with(3, 1, quick_to_fail_over);
    let locks = manager(&cluster).await;
    let keys = cluster.key_on_each_primary("room");
    let slot = cluster.slot(&keys[0]);
    for is_killed in [true, false] {
        let before = cycle(&locks, &keys).await;
        let guard = hold(&locks, &keys[0], &PATIENT).await;
        let old = cluster.primary(slot);
        let replica = cluster.replicas(old)[0];
        replica.wait_until_caught_up(old);
        if is_killed {
            old.kill()
        } else {
            old.stop()
        }
        cluster.wait_until_settled();
        let _ = guard.extend(Duration::from_mins(1)).await;
        assert!(!guard.is_lost());
        release_best_effort(guard).await;
        let after = cycle(&locks, &keys).await;
        assert!(before.iter().zip(&after).all(|(before, after)| before < after));
        if is_killed {
            old.restart(Data::Keep)
        } else {
            old.cont()
        }
        cluster.wait_until_settled();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_shard_is_followed_to_its_new_primary() {
    let cluster = Cluster::with(1, 1, RedisServer::builder);
    let [old, new] = cluster.nodes() else { panic!("there are two") };
    // A replica is listed once it has replicated something.
    old.cli(&["SET", "x", "1"]);
    let id = new.cli(&["CLUSTER", "MYID"]);
    wait_until("the primary lists its replica", || old.cli(&["CLUSTER", "SLOTS"]).contains(&id));
    let (locks, keys) = (manager(&cluster).await, ["room:1".to_owned()]);
    cycle(&locks, &keys).await;
    new.wait_until_caught_up(old);

    old.kill();
    new.cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
    cycle(&locks, &keys).await;
}

/// A primary that was stopped executes the request that is waiting for it, before it learns that it
/// was replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grant_of_a_replaced_primary_does_not_count() {
    let cluster = Cluster::with(3, 2, quick_to_fail_over);
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(30)).replicas(1);
    let late = builder.connect(&cluster.url()).await.expect("it runs");
    let key = cluster.key_on_each_primary("room").remove(1);
    cycle(&late, std::slice::from_ref(&key)).await;
    let old = cluster.primary(cluster.slot(&key));
    for replica in cluster.replicas(old) {
        replica.wait_until_caught_up(old);
    }

    old.stop();
    let wanted = key.clone();
    let waiting = tokio::spawn(async move { late.try_acquire(wanted, &PATIENT).await });
    cluster.wait_until_settled();
    let _guard = hold(&manager(&cluster).await, &key, &PATIENT).await;
    old.cont();
    let second = guarded(waiting).await.expect("no panic");
    assert!(!matches!(second, Ok(Some(_))), "{second:?}");
}

/// An idle manager picks a new name when it reconnects, which would orphan its subscriptions on the
/// other nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_on_one_node_outlast_a_reconnect_to_another() {
    let cluster = Cluster::start();
    let (holder, waiter, keys) =
        (manager(&cluster).await, manager(&cluster).await, cluster.key_on_each_primary("room"));
    for key in &keys {
        assert_granted(&cluster, &holder, &waiter, key).await;
    }
    let other = &cluster.nodes()[1];
    let subscribers = || other.cli(&["CLIENT", "LIST", "TYPE", "pubsub"]).lines().count();
    let before = subscribers();
    other.cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    wait_until("they have subscribed again", || subscribers() >= before);
    assert_granted(&cluster, &holder, &waiter, &keys[0]).await;
}
