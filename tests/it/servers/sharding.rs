//! Clusters and sharding proxies, where one script must not name unrelated locks.

use std::time::Duration;

use cache_lock::{LockKey, LockManager, ReleaseOutcome};
use test_support::{Proxy, RedisServer, Verdict, eventually, wait_until};

use crate::common::{
    monitor::Monitor,
    simulated::simulated,
    store::{PATIENT, guarded, records},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] locks_work_on_cluster_of_one_shard,
        #[cfg(feature = "heavy")] locks_work_on_server_that_only_replies_crossslot,
        locks_work_behind_proxy_that_replies_err_crossslot,
        #[cfg(feature = "heavy")] locks_work_behind_sharding_proxy_that_refuses_hello,
        #[cfg(feature = "heavy")] locks_work_behind_sharding_proxy_that_the_url_declares;
}

fn rooms() -> impl Iterator<Item = LockKey> {
    (0..8).map(|room| LockKey::new("room").part(room))
}

/// Routes each script by the last digit of its first key. The shards are the databases of one
/// server.
fn sharding_proxy(server: &RedisServer, accepts_hello: bool) -> Proxy {
    Proxy::with_rule(server.port(), move |command, _| match command {
        [name, ..] if name == "HELLO" && !accepts_hello => Verdict::Refuse("ERR unknown command"),
        [name, ..] if name == "EVALSHA" => Verdict::Refuse("NOSCRIPT No matching script"),
        [name, script, keys, first, ..] if name == "EVAL" && keys != "0" => {
            let shard = first.chars().last().filter(char::is_ascii_digit).unwrap_or('0');
            let mut routed = command.to_vec();
            routed[1] = format!("redis.call('SELECT', {shard})\n{script}");
            Verdict::Instead(routed)
        }
        _ => Verdict::Pass,
    })
}

/// Locks that are acquired together are due for renewal together.
async fn assert_renewed(locks: &LockManager, server: &RedisServer) {
    let options = PATIENT.expire(Duration::from_secs(3));
    let mut acquiring = tokio::task::JoinSet::new();
    let before = server.calls("pexpire");

    for key in rooms() {
        let locks = locks.clone();
        acquiring.spawn(async move { locks.acquire(key, &options).await.expect("it is free") });
    }

    let guards = acquiring.join_all().await;
    let is_any_lost = || guards.iter().any(|guard| guard.is_lost());
    eventually("each lease is renewed three times", || {
        is_any_lost() || server.calls("pexpire") - before >= 3 * guards.len() as u64
    })
    .await;
    assert!(!is_any_lost(), "{guards:?}");

    for guard in guards {
        assert_eq!(guard.release().await.expect("no failure"), ReleaseOutcome::Released);
    }
}

/// The manager has no connection yet, so it learns about the server during the call.
async fn assert_set_excludes_others(url: &str) {
    let here = LockManager::builder().connect_lazy(url).expect("the URL is valid");
    let there = LockManager::connect(url).await.expect("the server runs");
    for _ in 0..2 {
        let set = here.acquire_all(rooms(), &PATIENT).await.expect("all are free");
        for key in rooms() {
            let second = there.try_acquire(key, &PATIENT).await.expect("no failure");
            assert!(second.is_none(), "{second:?} beside the set");
        }
        assert_eq!(set.release().await.expect("no failure"), ReleaseOutcome::Released);
    }
}

async fn assert_locks_work(url: &str, server: &RedisServer) {
    assert_set_excludes_others(url).await;
    let locks = LockManager::connect(url).await.expect("the server runs");
    assert_renewed(&locks, server).await;
}

#[cfg(feature = "heavy")]
async fn locks_work_on_cluster_of_one_shard() {
    let server = RedisServer::cluster_of_one();
    assert_locks_work(&server.url_through(server.port()), &server).await;
    assert_eq!(records(&server), 0);

    let errors = server.cli(&["INFO", "errorstats"]);
    assert!(!errors.contains("CROSSSLOT"), "HELLO has reported the mode: {errors}");
}

/// Some managed servers check slots, and do not report that in their reply to HELLO.
#[cfg(feature = "heavy")]
async fn locks_work_on_server_that_only_replies_crossslot() {
    let server = RedisServer::cluster_of_one();
    let front = Proxy::with_rule(server.port(), |command, _| match command {
        [name] if name == "HELLO" => Verdict::Instead(vec!["PING".to_owned()]),
        _ => Verdict::Pass,
    });
    assert_locks_work(&server.url_through(front.port()), &server).await;
}

async fn locks_work_behind_proxy_that_replies_err_crossslot() {
    let server = RedisServer::start();
    let proxy = Proxy::checking_slots(&server);
    let url = server.url_through(proxy.port());

    // Unfenced locks share no script before their renewal, so that is the first request to be
    // refused.
    let locks = LockManager::connect(&url).await.expect("the server runs");
    let options = PATIENT.expire(Duration::from_secs(3));
    let mut guards = Vec::new();

    for key in rooms() {
        guards.push(locks.acquire_unfenced(key, &options).await.expect("it is free"));
    }

    let is_any_lost = || guards.iter().any(|guard| guard.is_lost());
    eventually("each lease is renewed three times", || {
        is_any_lost() || server.calls("pexpire") >= 3 * guards.len() as u64
    })
    .await;
    assert!(!is_any_lost(), "{guards:?}");

    drop(guards);
    assert_locks_work(&url, &server).await;
}

#[cfg(feature = "heavy")]
async fn locks_work_behind_sharding_proxy_that_refuses_hello() {
    let server = RedisServer::start();
    let proxy = sharding_proxy(&server, false);
    assert_locks_work(&server.url_through(proxy.port()), &server).await;
    assert_set_excludes_others(&(server.url_through(proxy.port()) + "?protocol=resp2")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_takes_one_request_on_one_server_that_speaks_resp2() {
    let server = RedisServer::start();
    let front = Proxy::with_rule(server.port(), |command, _| match command.first() {
        Some(name) if name == "HELLO" => Verdict::Refuse("ERR unknown command"),
        _ => Verdict::Pass,
    });
    let resp2_url = server.url_through(server.port()) + "?protocol=resp2";
    for url in [resp2_url, server.url_through(front.port()) + "?sharded=false"] {
        assert_set_takes_one_request(&url, &server, "room").await;
    }
}

#[cfg(feature = "heavy")]
async fn locks_work_behind_sharding_proxy_that_the_url_declares() {
    let server = RedisServer::start();
    let proxy = sharding_proxy(&server, true);
    assert_locks_work(&(server.url_through(proxy.port()) + "?sharded=true"), &server).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn builder_declares_the_sharding_proxy_of_a_client() {
    let server = RedisServer::start();
    let proxy = sharding_proxy(&server, true);
    let url = server.url_through(proxy.port()) + "?sharded=true";
    let client = redis::Client::open(&*url).expect("the URL is valid");
    let here = LockManager::builder().sharded(true).connect_to(client.get_connection_info()).await;
    let _set =
        here.expect("the server runs").acquire_all(rooms(), &PATIENT).await.expect("all are free");
    let there = LockManager::connect(&url).await.expect("the server runs");
    for key in rooms() {
        assert!(there.try_acquire(key, &PATIENT).await.expect("the server runs").is_none());
    }
    for (sharded, url, advice) in
        [(false, &*url, "set twice"), (true, "redis-cluster://127.0.0.1:1", "remove it")]
    {
        let error = LockManager::builder().sharded(sharded).connect_lazy(url).expect_err(url);
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_confirm_locks_of_different_slots() {
    let server = RedisServer::cluster_of_one();
    let replica = RedisServer::builder().config("cluster-enabled", "yes").start();
    server.cli(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.cli(&["CLUSTER", "MEET", "127.0.0.1", &server.port().to_string()]);
    let primary = server.cli(&["CLUSTER", "MYID"]);
    wait_until("the nodes have met", || {
        replica.command(&["CLUSTER", "REPLICATE", &primary]).is_ok()
    });
    wait_until("it replicates", || server.cli(&["INFO", "replication"]).contains("state=online"));
    let url = server.url_through(server.port());
    let locks = LockManager::builder().replicas(1).connect(&url).await.expect("the server runs");
    guarded(assert_renewed(&locks, &server)).await;
    assert!(!server.cli(&["INFO", "errorstats"]).contains("CROSSSLOT"));
}

async fn assert_set_takes_one_request(url: &str, server: &RedisServer, prefix: &str) {
    let locks = LockManager::connect(url).await.expect("the server runs");
    let cycle = async || {
        let keys = (0..8).map(|room| LockKey::new(prefix).part(room));
        let set = locks.acquire_all(keys, &PATIENT).await.expect("all are free");
        set.release().await.expect("no failure");
    };
    // Load the scripts.
    cycle().await;
    let monitor = Monitor::of(server);
    cycle().await;
    assert_eq!(monitor.calls(server).len(), 2, "one to acquire, and one to release");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn set_with_one_hash_tag_takes_one_request_on_cluster() {
    let server = RedisServer::cluster_of_one();
    assert_set_takes_one_request(&server.url_through(server.port()), &server, "{eu}:room").await;
}
