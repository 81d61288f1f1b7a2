//! URLs, rights and TLS.

use cache_lock::{BackendErrorKind, LockError};
use test_support::{Proxy, eventually};
use tokio::time::sleep;

use super::*;
use crate::common::{
    simulated::{ms, simulated},
    store::records,
};

simulated! {
    alone:
        cluster_of_one_shard_is_reached_through_its_tunnel,
        silent_seed_does_not_hide_one_that_comes_back;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn url_of_any_node_leads_to_all_locks_without_redirects() {
    let cluster = Cluster::with(3, 1, RedisServer::builder);
    let keys = cluster.key_on_each_primary("room");
    for node in cluster.nodes() {
        let locks = LockManager::connect(&node.url_through(node.port())).await.expect("it runs");
        cycle(&locks, &keys).await;
        let set = locks
            .acquire_all(keys.iter().map(String::as_str), &PATIENT)
            .await
            .expect("all are free");
        assert!(cluster.primaries().into_iter().all(|primary| records(primary) == 1));
        set.release().await.expect("the nodes reply");
    }
    for node in cluster.nodes() {
        let errors = node.cli(&["INFO", "errorstats"]);
        assert!(!errors.contains("MOVED") && !errors.contains("CROSSSLOT"), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_or_silent_seed_does_not_matter() {
    let cluster = Cluster::with(3, 1, RedisServer::builder);
    let (keys, [.., silent, dead]) = (cluster.key_on_each_primary("room"), cluster.nodes()) else {
        panic!("there are six")
    };
    let early = LockManager::connect(&dead.url_through(dead.port())).await.expect("it runs");
    dead.kill();
    silent.stop();
    let [dead, silent, alive] =
        [dead, silent, &cluster.nodes()[0]].map(|node| format!("127.0.0.1:{}", node.port()));
    let url = format!("redis-cluster://{dead}?node={silent}&node={alive}");
    let late = LockManager::connect(&url).await.expect("one seed runs");
    let lazy = LockManager::builder().connect_lazy(&url).expect("it is a URL");
    for locks in [early, late, lazy] {
        cycle(&locks, &keys).await;
        locks.ping().await.expect("a primary replies");
    }
}

async fn silent_seed_does_not_hide_one_that_comes_back() {
    let cluster = Cluster::start();
    let [silent, returning] = [0, 1].map(|node| Proxy::start(cluster.nodes()[node].port()));
    silent.swallow();
    returning.refuse();

    let url =
        format!("redis-cluster://127.0.0.1:{}?node=127.0.0.1:{}", silent.port(), returning.port());
    let locks = LockManager::builder().connect_lazy(&url).expect("it is a URL");
    let comes_back = async {
        sleep(ms(1000)).await;
        returning.pass();
    };

    let (guard, ()) = tokio::join!(hold(&locks, "room", &PATIENT), comes_back);
    assert!((ms(1000)..ms(1500)).contains(&guard.waited()), "{:?}", guard.waited());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn documented_rights_suffice_and_redirects_replace_the_slot_map() {
    const RULES: &str =
        "resetchannels ~room:* +eval +evalsha +set +get +del +pttl +pexpire +time +info +asking";
    let mapped = format!("{RULES} +cluster|slots");
    let cluster = Cluster::with(3, 0, || {
        RedisServer::builder().user("app", "word", &mapped).user("blind", "word", RULES)
    });
    let keys = cluster.key_on_each_primary("room");
    for user in ["app", "blind"] {
        let locks =
            LockManager::connect(&cluster.nodes()[0].url_of_user(user)).await.expect("it runs");
        cycle(&locks, &keys).await;
        let guard = hold(&locks, &keys[1], &PATIENT).await;
        let migration = cluster.open_migration(cluster.slot(&keys[1]));
        cluster.move_key(&migration, &keys[1]);
        release(guard).await;
        cluster.finish(migration);
    }
    let seeded = cluster.nodes()[0].url_of_user("blind").replace("redis:", "redis-cluster:");
    let error =
        LockManager::connect(&seeded).await.expect_err("seeds are of no use without the map");
    assert!(error.to_string().contains("`+cluster|slots`"), "{error}");
}

async fn cluster_of_one_shard_is_reached_through_its_tunnel() {
    // Each node announces a port on which nothing listens.
    let closed = RedisServer::start().port().to_string();
    let nodes = [(); 2].map(|()| {
        Cluster::with(1, 0, || RedisServer::builder().config("cluster-announce-port", &closed))
    });
    let [old, new] = [0, 1].map(|place| &nodes[place].nodes()[0]);
    let tunnel = Proxy::start(old.port());
    let locks = LockManager::connect(&old.url_through(tunnel.port())).await.expect("it runs");
    let keys = ["room:1".to_owned()];
    cycle(&locks, &keys).await;
    tunnel.refuse();
    locks.try_acquire("room:1", &PATIENT).await.expect_err("the tunnel is down");
    let loads = || new.calls("cluster|slots") + new.calls("cluster");
    let before = loads();
    tunnel.lead_to(new.port());
    tunnel.pass();
    eventually("the manager has loaded the new map", || loads() > before).await;

    cycle(&locks, &keys).await;
}

#[tokio::test]
async fn mistakes_in_a_cluster_url_are_explained() {
    let server = RedisServer::start();
    let url = server.url_through(server.port()).replace("redis:", "redis-cluster:");
    for (url, advice) in [
        (url.clone(), "not a cluster"),
        (format!("{url}?node=a:1,b:2"), "one `host:port`"),
        (format!("{url}?nodes=127.0.0.1:1"), "`node`"),
        (format!("{url}?ssl=true"), "`rediss-cluster://`"),
    ] {
        let error = LockManager::connect(&url).await.expect_err(&url);
        let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Configuration, "{error}");
        assert!(error.to_string().contains(advice), "{error}");
    }
}
