//! Dragonfly, ElastiCache Serverless and proxies, each imitated by a front before Redis.

use cache_lock::{BackendErrorKind, LockError, LockManager, LostReason, ReleaseOutcome};
use test_support::{Proxy, RedisServer, Verdict, eventually};

use crate::common::{
    log::Log,
    simulated::simulated,
    store::{PATIENT, guarded, release},
    waiters::{wait_until_clean, wait_until_listed},
};

simulated! {
    alone:
        #[cfg(feature = "heavy")] waiters_keep_their_order_on_dragonfly;
}

/// A manager whose pushes arrive from its first request on.
async fn listening(url: &str) -> LockManager {
    let locks = LockManager::connect(url).await.expect("the server runs");
    assert!(locks.receives_pushes().await.expect("the server runs"));
    locks
}

/// No renewal is due during the test, so only a push can notify the holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_arrive_from_dragonfly() {
    let server = RedisServer::start();
    let dragonfly = Proxy::dragonfly(&server);
    let url = server.url_through(dragonfly.port());
    let (holder, operator) = (listening(&url).await, listening(&url).await);
    let guard = holder.acquire("room", &PATIENT).await.expect("it is free");
    operator.force_release("room").await.expect("the server runs");
    assert_eq!(guarded(guard.lost()).await, LostReason::Gone);
}

/// The writer's own timer would get it the lock too, so the test reads the record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_reader_grants_the_lock_to_a_writer_on_dragonfly() {
    let server = RedisServer::start();
    let dragonfly = Proxy::dragonfly(&server);
    let url = server.url_through(dragonfly.port());
    let (reader, writer) = (listening(&url).await, listening(&url).await);
    let reading = reader.acquire_read("room", &PATIENT).await.expect("it is free");
    let writing = tokio::spawn(async move { writer.acquire("room", &PATIENT).await });
    wait_until_listed(&server, 1).await;
    reading.release().await.expect("the server runs");
    let record = server.cli(&["GET", "room"]);
    assert!(!record.starts_with("cl3:"), "the readers' record is left: {record}");
    release(guarded(writing).await.expect("no panic").expect("it is next")).await;
}

#[cfg(feature = "heavy")]
async fn waiters_keep_their_order_on_dragonfly() {
    let server = RedisServer::start();
    let dragonfly = Proxy::dragonfly(&server);
    let url = server.url_through(dragonfly.port());
    let holder = listening(&url).await;
    let set = holder.acquire_all(["hall", "room"], &PATIENT).await.expect("they are free");
    let mut waiters = Vec::new();

    for listed in 1..=3 {
        let locks = listening(&url).await;
        waiters.push(tokio::spawn(async move {
            locks.run("room", &PATIENT, async |guard| guard.token()).await
        }));
        wait_until_listed(&server, listed).await;
    }

    let scores = || server.cli(&["ZRANGE", "room:{room}:waiting", "0", "-1", "WITHSCORES"]);
    let before = scores();
    let lookups = server.calls("zscore");
    eventually("they have retried", || server.calls("zscore") >= lookups + 3).await;
    assert_eq!(scores(), before);
    assert_eq!(set.release().await.expect("the server runs"), ReleaseOutcome::Released);

    for waiter in waiters {
        waiter.await.expect("no panic").expect("it gets its turn");
    }
    wait_until_clean(&server).await;
}

/// The user of docs/redis/acl.md may not access the key that the ping names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ping_works_where_scripts_need_a_key() {
    let rules = "resetchannels ~room:* +eval +evalsha +set +get +del +pttl +pexpire +time +info";
    let server = RedisServer::builder().user("app", "word", rules).start();
    let serverless = Proxy::elasticache_serverless(&server);
    let closing = Proxy::with_rule(server.port(), |command, _| match command {
        [name, _, keys, ..] if name.starts_with("EVAL") && keys == "0" => Verdict::Close(""),
        _ => Verdict::Pass,
    });
    let mut managers = Vec::new();
    for front in [&serverless, &closing] {
        for user in ["", "app:word@"] {
            let url = format!("redis://{user}127.0.0.1:{}", front.port());
            let locks = LockManager::builder().connect_lazy(&url).expect("it is a URL");
            locks.ping().await.unwrap_or_else(|error| panic!("{url}: {error}"));
            let connections = front.accepted();
            locks.ping().await.unwrap_or_else(|error| panic!("{url}: {error}"));
            assert_eq!(front.accepted(), connections, "a ping has closed the connection");
            managers.push(locks);
        }
    }
    server.cli(&["ACL", "SETUSER", "app", "resetpass", ">other"]);
    server.cli(&["CLIENT", "KILL", "USER", "app"]);
    managers[1].ping().await.expect_err("the password has changed");
    server.kill();
    for locks in managers {
        locks.ping().await.expect_err("the server is gone");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn elasticache_serverless_warns_of_time_and_refuses_fencing_tokens() {
    let (log, node) = (Log::record(), RedisServer::cluster_of_one());
    let serverless = Proxy::elasticache_serverless(&node);
    let locks = LockManager::connect(&node.url_through(serverless.port())).await.expect("it runs");
    assert_eq!(log.count(serverless.port(), "scripts may not call TIME"), 1);
    locks.ping().await.expect("it runs");

    let _held = locks.acquire_unfenced("room", &PATIENT).await.expect("it needs no token");
    for error in [
        locks.acquire("hall", &PATIENT).await.expect_err("it needs a token"),
        locks.acquire_all(["{a}:1", "{a}:2"], &PATIENT).await.expect_err("they need tokens"),
        locks.force_release("room").await.expect_err("it returns a token"),
    ] {
        let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
        assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
        assert!(error.to_string().contains("scripts may not call TIME"), "{error}");
    }
    assert_eq!(node.cli(&["KEYS", "*"]), "room");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiters_poll_elasticache_serverless() {
    let (log, node) = (Log::record(), RedisServer::cluster_of_one());
    let serverless = Proxy::elasticache_serverless(&node);
    let url = node.url_through(serverless.port());
    let (here, there) = (listening(&url).await, listening(&url).await);
    let guard = here.acquire_unfenced("room", &PATIENT).await.expect("it is free");
    let reading = tokio::spawn(async move { there.acquire_read("room", &PATIENT).await });
    wait_until_listed(&node, 1).await;
    assert_eq!(guard.release().await.expect("it runs"), ReleaseOutcome::Released);
    assert_eq!(log.count(serverless.port(), "no push notifications"), 1);
    drop(guarded(reading).await.expect("no panic").expect("it gets its turn"));
    drop(guarded(here.acquire_permit("room", 2, &PATIENT)).await.expect("it gets its turn"));
}
