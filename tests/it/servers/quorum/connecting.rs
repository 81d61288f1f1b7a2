//! What a quorum refuses, and how it explains that.

use std::time::Duration;

use cache_lock::{BackendErrorKind, LockError, LockManager, LockOptions};
use test_support::{Proxy, RedisServer, quorum_url};
use tokio::time::sleep;

use super::{KEY, manager, manager_that_waits, servers};
use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, guarded, release, url_of},
};

simulated! {
    alone:
        lease_above_restart_wait_is_refused_with_both_values,
        only_a_full_server_is_reported_as_full,
        each_server_has_its_own_user_with_minimal_rights,
        user_without_get_takes_no_lock;
}

async fn refusal(url: &str) -> String {
    let error = LockManager::connect(url).await.expect_err(url);
    assert!(!error.is_retryable(), "{error}");
    error.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fresh_servers_state_the_remaining_time() {
    let (servers, log) = (servers(), Log::record());
    let locks = manager_that_waits(&servers, "1h").await;
    let port = format!(":{})", servers[0].port());
    assert_eq!(log.matching(|record| record.field("error").contains(&port)).len(), 1);
    let error = locks.lock(KEY).await.expect_err("they have just started");
    let text = error.to_string();
    assert!(
        error.is_retryable()
            && text.contains("for another 3")
            && text.contains("`restart_wait` is 3600s"),
        "{text}"
    );
}

async fn lease_above_restart_wait_is_refused_with_both_values() {
    let servers = servers();
    let locks = manager_that_waits(&servers, "2s").await;
    let long = Duration::from_secs(5);
    let guard = locks
        .acquire(KEY, &LockOptions::new().timeout(Duration::MAX))
        .await
        .expect("the default fits");
    let url = quorum_url(servers.iter().map(RedisServer::port), "2s");

    for error in [
        guard.extend(long).await.expect_err("too long"),
        locks.acquire("other", &ONCE.expire(long)).await.expect_err("too long"),
        locks.acquire_all(["a", "b"], &ONCE.expire(long)).await.expect_err("too long"),
        LockManager::builder().expire(long).connect_lazy(&url).expect_err("too long"),
        LockManager::builder()
            .options_for("a", ONCE.expire(long))
            .connect_lazy(&url)
            .expect_err("too long"),
    ] {
        let text = error.to_string();
        assert!(
            matches!(error, LockError::InvalidOption { .. })
                && text.contains("is 5s")
                && text.contains("`restart_wait` of 2s"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_node_and_second_name_are_refused() {
    let (a, b) = (RedisServer::start(), RedisServer::start());
    let (alias, node) =
        (Proxy::start(a.port()), RedisServer::builder().config("cluster-enabled", "yes").start());
    // Fresh servers must not hide the mistake.
    for restart_wait in ["0", "1h"] {
        for (third, advice) in [
            (alias.port(), "is the same as"),
            (a.port(), "listed twice"),
            (node.port(), "cluster mode"),
        ] {
            let text = refusal(&quorum_url([a.port(), b.port(), third], restart_wait)).await;
            assert!(text.contains(advice), "{text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_minority_is_a_warning_and_unusable_majority_an_error() {
    let ([a, b, primary], log) = (servers(), Log::record());
    let user = |rule| {
        let server = RedisServer::start();
        server.cli(&["ACL", "SETUSER", "default", rule]);
        server
    };
    let full = || RedisServer::builder().config("maxmemory", "1").start();
    let unusable: [(&dyn Fn() -> RedisServer, _); 5] = [
        (&|| RedisServer::builder().replica_of(&primary).start(), "is a replica"),
        (&|| user("-info"), "`+info`"),
        (&|| RedisServer::builder().password("word").start(), "password"),
        (&|| user("resetkeys"), "permission"),
        (&full, "memory"),
    ];
    for (start, cause) in unusable {
        let third = start();
        // Otherwise a server that does not allow `INFO` is refused, as one that may evict.
        let builder = LockManager::builder().allow_eviction(true);
        let url = quorum_url([a.port(), b.port(), third.port()], "0");
        let locks = builder.connect(&url).await.expect("two are usable");
        let port = format!(":{}", third.port());
        let is_warned = || {
            let warnings = log.matching(|record| {
                let text =
                    [record.message(), record.field("server"), record.field("error")].concat();
                text.contains(&port) && text.contains(cause)
            });
            !warnings.is_empty()
        };
        guarded(async {
            while !is_warned() {
                release(locks.acquire(KEY, &PATIENT).await.expect("two are usable")).await;
            }
        })
        .await;
    }
    let replicas = [(); 2].map(|()| RedisServer::builder().replica_of(&primary).start());
    let text = refusal(&quorum_url([a.port(), replicas[0].port(), replicas[1].port()], "0")).await;
    assert!(text.contains("is a replica"), "{text}");
}

#[tokio::test]
async fn mistakes_in_the_url_are_explained_without_the_password() {
    for (query, advice) in [
        ("", "at least two servers"),
        ("?node=b,c", "one `host:port`"),
        ("?node=b/0", "one `host:port`"),
        ("?node=b?restart_wait=30s", "one `host:port`"),
        ("?node=b&restart_wait=10", "with a unit"),
        ("?node=b&restart_wait=1ms", "from 100ms to 24h"),
        ("?node=b&restart_wait=1s&restart_wait=2s", "set twice"),
        (",b", "each further server in a parameter"),
        ("?node=:hunter2@b", "connect_quorum"),
        ("?nodes=b", "unknown parameter"),
        ("?node=b&ssl=true", "`rediss-quorum://`"),
    ] {
        let url = format!("redis-quorum://:hunter2@a{query}");
        let text = LockManager::builder().connect_lazy(&url).expect_err(&url).to_string();
        assert!(text.contains(advice) && !text.contains("hunter2"), "{text}");
    }
    let error = LockManager::builder()
        .replicas(1)
        .connect_lazy("redis-quorum://a?node=b")
        .expect_err("no replicas");
    assert!(error.to_string().contains("does not support `replicas`"), "{error}");
}

#[tokio::test]
async fn invalid_url_of_a_list_is_named_by_its_position() {
    for (invalid, cause) in [
        ("redis://:hunter2@b:port", "its port"),
        ("hunter2", "does not begin with a scheme"),
        ("redis://:hunter2@b?restart_wait=1s", "does not belong in the URL"),
        ("redis-cluster://:hunter2@b?node=c", "one independent server"),
        ("redis-quorum://:hunter2@b?node=c", "pass a quorum's URL to `connect`"),
    ] {
        for position in 1..=3 {
            let mut urls = ["redis://127.0.0.1:1", "redis://127.0.0.1:2", "redis://127.0.0.1:3"];
            urls[position - 1] = invalid;

            let error = LockManager::builder().connect_quorum(urls).await.expect_err(invalid);
            let text = error.to_string();
            assert!(text.contains(&format!("URL {position} of 3")), "{text}");
            assert!(text.contains(cause) && !text.contains("hunter2"), "{text}");
        }
    }
}

async fn only_a_full_server_is_reported_as_full() {
    let log = Log::record();
    let with_limit = |bytes| RedisServer::builder().config("maxmemory", bytes).start();
    let servers = ["0", "1gb", "1"].map(with_limit);

    let _locks = manager(&servers).await;
    sleep(ms(100)).await;

    assert_eq!(
        servers.each_ref().map(|server| log.count(server.port(), "out of memory")),
        [0, 0, 1]
    );
}

async fn each_server_has_its_own_user_with_minimal_rights() {
    let rights =
        "resetchannels ~room ~room:* +eval +evalsha +set +get +del +pttl +pexpire +time +info";
    let servers = ["one", "two", "three"]
        .map(|password| RedisServer::builder().user("app", password, rights).start());
    let connect = || {
        LockManager::builder()
            .restart_wait(Duration::ZERO)
            .connect_quorum(servers.iter().map(|server| server.url_of_user("app")))
    };
    let locks = connect().await.expect("they run");

    for _ in 0..2 {
        let guard = locks.acquire(KEY, &PATIENT).await.expect("free");
        guard.extend(Duration::from_secs(1)).await.expect("it is held");
        guard.release().await.expect("no failure");
    }

    for server in &servers[1..] {
        server.cli(&["ACL", "SETUSER", "app", "-info"]);
    }

    let text = connect().await.expect_err("it could not detect a restart").to_string();
    assert!(text.contains("`+info`") && !text.contains("two"), "{text}");
}

async fn user_without_get_takes_no_lock() {
    let servers =
        [(); 3].map(|()| RedisServer::builder().user("app", "word", "~* +@all -get").start());
    let url = url_of(&servers).replace("://", "://app:word@");
    let locks = LockManager::builder().connect_lazy(&url).expect("the URL is valid");

    for options in [PATIENT, ONCE] {
        let error = locks.acquire_unfenced(KEY, &options).await.expect_err("forbidden");
        assert!(!error.is_retryable() && error.to_string().contains("`+get`"), "{error}");
    }
    assert!(servers.iter().all(|server| server.calls("set") == 0));

    servers.iter().for_each(|server| drop(server.cli(&["ACL", "SETUSER", "app", "+get"])));
    while locks.acquire_unfenced(KEY, &PATIENT).await.is_err() {
        sleep(ms(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_features_are_named_and_retain_warns_once() {
    let (servers, log) = (servers(), Log::record());
    let locks = manager(&servers).await;
    let guard = locks.lock(KEY).await.expect("free");
    let ticket = "cl0:host.1.0:0k room".parse().expect("a ticket");
    let mut errors = vec![
        ("read locks", locks.acquire_read("doc", &PATIENT).await.map(drop)),
        ("permits", locks.acquire_permit("gateway", 2, &PATIENT).await.map(drop)),
        ("tickets", locks.adopt(&ticket, &PATIENT).await.map(drop)),
    ];
    errors.push(("tickets", guard.into_ticket().await.map(drop)));
    {
        let flight = cache_lock::SingleFlight::new().record(Duration::from_secs(1));
        let value = locks.single_flight("rates", &flight, async || Ok::<_, LockError>(())).await;
        errors.push(("recorded single flights", value.map_err(|error| error.into_inner())));
    }
    for (feature, result) in errors {
        let Err(LockError::Backend { source, .. }) = &result else {
            panic!("{feature}: {result:?}")
        };
        assert!(
            source.kind() == BackendErrorKind::Configuration
                && source.to_string().contains(feature),
            "{source}"
        );
    }
    for _ in 0..3 {
        release(
            guarded(locks.acquire("retained", &PATIENT.retain(Duration::from_secs(1))))
                .await
                .expect("free"),
        )
        .await;
    }
    assert_eq!(locks.stats().retained, 0);
    let warnings = log.matching(|record| {
        record.message().contains("`retain` has no effect") && record.field("key") == "retained"
    });
    assert_eq!(warnings.len(), 1);
}
