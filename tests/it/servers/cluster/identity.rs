//! Other servers at the addresses of nodes and seeds.

use cache_lock::LostReason;
use test_support::{Proxy, eventually};

use super::*;
use crate::common::{simulated::simulated, store::records};

simulated! {
    alone:
        manager_follows_its_url_to_another_cluster,
        manager_follows_its_url_to_a_single_server_and_back,
        each_refresh_takes_two_requests;
}

/// A standalone server, or a cluster of one node.
fn stranger(is_cluster: bool, port: u16) -> (Option<RedisServer>, Option<Cluster>) {
    let builder = || RedisServer::builder().port(port);
    ((!is_cluster).then(|| builder().start()), is_cluster.then(|| Cluster::with(1, 0, builder)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stranger_at_the_address_of_a_removed_primary_gets_no_lock() {
    for is_cluster in [false, true] {
        let cluster = Cluster::with(3, 1, never_failing_over);
        let key = cluster.key_on_each_primary("room").remove(1);
        let (old, new) = (&cluster.nodes()[1], &cluster.nodes()[4]);
        // One has a connection to the primary, and the other one has never used it.
        let connect = async || unhurried().connect(&cluster.url()).await.expect("it runs");
        let managers = [connect().await, connect().await];
        release(first_try(&managers[0], &key).await).await;
        new.wait_until_caught_up(old);

        old.kill();
        cluster.take_over(new);
        cluster.forget(old);
        let _stranger = stranger(is_cluster, old.port());
        for locks in &managers {
            let guard = first_try(locks, &key).await;
            assert_eq!(records(new), 1, "is_cluster: {is_cluster}");
            release(guard).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stranger_at_one_seed_does_not_outvote_the_others() {
    for is_cluster in [false, true] {
        let cluster = Cluster::start();
        let (url, [leaving, heir, _]) = (cluster.url_with_seeds(), cluster.nodes()) else {
            panic!("three")
        };
        let key = cluster.key_on_each_primary("room").remove(0);
        let often = unhurried().cluster_refresh(Duration::from_secs(1));
        let early = often.connect(&url).await.expect("it runs");
        cluster.scale_in(leaving, heir);
        leaving.kill();
        let _stranger = stranger(is_cluster, leaving.port());
        let late = unhurried().connect(&url).await.expect("two seeds run");
        let lazy = unhurried().connect_lazy(&url).expect("it is a URL");
        tokio::time::sleep(Duration::from_secs(3)).await;
        for locks in [early, late, lazy] {
            let guard = first_try(&locks, &key).await;
            assert_eq!(records(heir), 1, "is_cluster: {is_cluster}");
            release(guard).await;
        }
    }
}

async fn manager_follows_its_url_to_another_cluster() {
    for reconnects in [true, false] {
        let old = Cluster::start();
        let new = Cluster::start();
        let name = Proxy::start(old.nodes()[0].port());
        let refresh = Duration::from_secs(if reconnects { 3600 } else { 1 });
        let url = old.nodes()[0].url_through(name.port());
        let locks =
            LockManager::builder().cluster_refresh(refresh).connect(&url).await.expect("it runs");
        let keys = old.key_on_each_primary("room");
        let guard = hold(&locks, &keys[1], &PATIENT).await;

        name.lead_to(new.nodes()[0].port());
        if reconnects {
            old.nodes()[1].cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        assert_eq!(guard.lost().await, LostReason::Gone);

        for (key, primary) in keys.iter().zip(new.primaries()) {
            let guard = hold(&locks, key, &PATIENT).await;
            assert_eq!(records(primary), 1, "reconnects: {reconnects}");
            release(guard).await;
        }

        // Each count includes the connection that runs `CLIENT LIST`, and that of the simulation.
        let clients = |node: &RedisServer| node.cli(&["CLIENT", "LIST"]).lines().count();
        eventually("the old cluster is left", || old.nodes().iter().all(|node| clients(node) == 2))
            .await;
    }
}

async fn manager_follows_its_url_to_a_single_server_and_back() {
    let cluster = Cluster::start();
    let server = RedisServer::start();
    let name = Proxy::start(cluster.nodes()[0].port());
    let builder = LockManager::builder().cluster_refresh(Duration::from_secs(1));
    let locks = builder.connect(&server.url_through(name.port())).await.expect("it runs");
    let key = cluster.key_on_each_primary("room").remove(1);
    let guard = hold(&locks, &key, &PATIENT).await;

    name.lead_to(server.port());
    assert_eq!(guard.lost().await, LostReason::Gone);

    let guard = hold(&locks, &key, &PATIENT).await;
    assert_eq!(records(&server), 1);

    cluster.nodes()[1].cli(&["FLUSHALL"]);
    name.lead_to(cluster.nodes()[0].port());
    name.cut();
    assert_eq!(guard.lost().await, LostReason::Gone);

    let _guard = hold(&locks, &key, &PATIENT).await;
    assert_eq!(records(&cluster.nodes()[1]), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_whose_nodes_all_have_new_ids_is_followed() {
    let old = Cluster::start();
    let ports: Vec<_> = old.nodes().iter().map(RedisServer::port).collect();
    let locks = unhurried().connect(&old.url_with_seeds()).await.expect("it runs");
    let keys = old.key_on_each_primary("room");
    cycle(&locks, &keys).await;
    drop(old);
    // In another order, so that no address has its old slots.
    let ports = std::sync::Mutex::new(ports);
    let next_port = || ports.lock().expect("no panic").pop().expect("there are three");
    let _new = Cluster::with(3, 0, || RedisServer::builder().port(next_port()));
    for key in &keys {
        release(first_try(&locks, key).await).await;
    }
}

async fn each_refresh_takes_two_requests() {
    let cluster = Cluster::start();
    let name = Proxy::start(cluster.nodes()[0].port());
    let builder = LockManager::builder().cluster_refresh(Duration::from_secs(1));
    let _locks =
        builder.connect(&cluster.nodes()[0].url_through(name.port())).await.expect("it runs");
    let others = || cluster.nodes()[1..].iter().map(|node| node.calls("hello")).sum::<u64>();
    assert_eq!(others(), 2, "`connect` reads the eviction policy of each primary");

    let wait_for_refresh = async |number| {
        eventually("a refresh begins", || name.accepted() == number).await;
        eventually("it has ended", || name.open() == 1).await;
    };
    wait_for_refresh(3).await;
    let before = name.commands();

    wait_for_refresh(3 + 5).await;
    assert_eq!(name.commands() - before, 2 * 5);
    assert_eq!(others(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seed_that_is_full_keeps_the_manager_from_following_a_stranger() {
    let (ours, other) = (Cluster::start(), RedisServer::cluster_of_one());
    let (seed, reused) = (&ours.nodes()[0], Proxy::start(ours.nodes()[2].port()));
    let url = format!("redis-cluster://127.0.0.1:{}?node=127.0.0.1:{}", seed.port(), reused.port());
    let locks =
        unhurried().cluster_refresh(Duration::from_secs(1)).connect(&url).await.expect("it runs");
    let guard = hold(&locks, &ours.key_on_each_primary("room")[1], &PATIENT).await;
    let _last_client = seed.session();
    seed.cli(&["CONFIG", "SET", "maxclients", "1"]);
    reused.lead_to(other.port());
    let checks = reused.accepted();
    wait_until("the URL was checked twice", || reused.accepted() >= checks + 3);
    assert!(!guard.is_lost());
}
