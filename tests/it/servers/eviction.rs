//! A manager refuses a server that evicts.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use cache_lock::{BackendErrorKind, LockError, LockManager};
use test_support::{Cluster, Data, Proxy, RedisServer, Verdict, quorum_url};

use crate::common::store::{PATIENT, guarded, release};

fn set_policy(server: &RedisServer, policy: &str) {
    server.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
    server.cli(&["CONFIG", "SET", "maxmemory-policy", policy]);
}

/// Returns the text of the error, after it has followed each way out.
async fn refusal(url: &str) -> String {
    let error = LockManager::connect(url).await.expect_err(url);
    let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Configuration, "{error}");

    let separator = if url.contains('?') { '&' } else { '?' };
    for locks in [
        LockManager::builder().allow_eviction(true).connect(url).await,
        LockManager::connect(&format!("{url}{separator}allow_eviction=true")).await,
        LockManager::builder().allow_eviction(true).connect_lazy(url),
    ] {
        release(locks.expect("it is allowed").lock("job").await.expect("it is free")).await;
    }

    error.to_string()
}

#[tokio::test]
async fn policy_that_evicts_held_locks_is_refused() {
    let server = RedisServer::start();

    for policy in [
        "allkeys-lru",
        "volatile-lru",
        "allkeys-lfu",
        "volatile-lfu",
        "allkeys-random",
        "volatile-random",
        "volatile-ttl",
    ] {
        set_policy(&server, policy);
        let error = refusal(&server.url()).await;
        for text in
            [policy, "`.allow_eviction(true)`", "never fills", "recorded work can run again"]
        {
            assert!(error.contains(text), "{error}");
        }

        let command = error.split('`').find(|part| part.starts_with("CONFIG")).expect("a remedy");
        server.cli(&Vec::from_iter(command.split(' ')));
        LockManager::connect(&server.url()).await.expect("it is corrected");
    }

    set_policy(&server, "volatile-lru");
    for value in ["false", "yes"] {
        let url = format!("{}?allow_eviction={value}", server.url());
        assert!(LockManager::connect(&url).await.is_err(), "{value}");
    }
}

#[tokio::test]
async fn unlimited_memory_is_accepted() {
    let server = RedisServer::start();

    set_policy(&server, "allkeys-lfu");
    server.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    LockManager::connect(&server.url()).await.expect("it never evicts");
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn lazy_manager_is_refused_until_the_server_is_corrected() {
    let server = RedisServer::start();
    let cluster = Cluster::start();
    let quorum = [(); 3].map(|()| RedisServer::start());

    for (url, servers) in [
        (server.url(), vec![&server]),
        (cluster.url(), Vec::from_iter(cluster.primaries())),
        (quorum_url(quorum.iter().map(RedisServer::port), "0"), Vec::from_iter(&quorum)),
    ] {
        let set_policies = |policy| servers.iter().for_each(|server| set_policy(server, policy));
        set_policies("volatile-lru");
        let locks = LockManager::builder().connect_lazy(&url).expect("it is valid");

        for _ in 0..3 {
            for error in [locks.lock("job").await.err(), locks.ping().await.err()] {
                let error = error.expect("it is refused");
                assert!(error.to_string().contains("`maxmemory-policy volatile-lru`"), "{error}");
                assert!(!error.is_retryable(), "{error}");
            }
        }

        set_policies("noeviction");
        guarded(async {
            while locks.lock("job").await.is_err() {
                tokio::task::yield_now().await;
            }
        })
        .await;

        // A later change only warns, also on a new connection.
        set_policies("volatile-lru");
        for server in &servers {
            server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        release(locks.acquire("job", &PATIENT).await.expect(&url)).await;
    }
}

async fn assert_refused(locks: &LockManager) {
    let error = locks.acquire("job", &PATIENT).await.expect_err("it is refused");
    assert!(error.to_string().contains("`maxmemory-policy volatile-lru`"), "{error}");
}

/// A load balancer without a server closes each connection at its first request.
#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn lazy_manager_is_refused_wherever_an_outage_ends() {
    let server = RedisServer::start();
    set_policy(&server, "volatile-lru");

    for closed in 1..=24 {
        let requests = Arc::new(AtomicUsize::new(0));
        let proxy = Proxy::with_rule(server.port(), move |_, _| {
            if requests.fetch_add(1, SeqCst) < closed { Verdict::Close("") } else { Verdict::Pass }
        });

        let url = server.url_through(proxy.port());
        assert_refused(&LockManager::builder().connect_lazy(&url).expect("it is valid")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_of_a_server_that_is_loading_is_checked() {
    // Redis 6.2 needs 210 MB of data to load slowly.
    let limited = RedisServer::builder().config("maxmemory", "1gb");
    let server = limited.config("maxmemory-policy", "volatile-lru").start();
    server.cli(&["SET", "data", "1"]);
    server.restart_loading();

    let error = LockManager::connect(&server.url()).await.expect_err("it evicts");
    assert!(error.to_string().contains("`maxmemory-policy volatile-lru`"), "{error}");
    assert_refused(&LockManager::builder().connect_lazy(&server.url()).expect("it is valid")).await;

    let allowing = LockManager::builder().allow_eviction(true);
    let locks = allowing.connect(&server.url()).await.expect("it need not wait for the data");
    server.finish_loading();
    release(locks.acquire("job", &PATIENT).await.expect("it is free")).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn running_lazy_manager_uses_each_node_after_a_change_of_the_policy() {
    let cluster = Cluster::start();
    let locks = LockManager::builder().connect_lazy(&cluster.url()).expect("it is valid");
    release(locks.lock("job").await.expect("no node evicts")).await;

    for primary in cluster.primaries() {
        set_policy(primary, "volatile-lru");
    }
    for job in 0..30 {
        release(locks.lock(format!("job:{job}")).await.expect("it only warns")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn user_who_cannot_read_the_policy_is_refused() {
    let minimum = "~job* +eval +evalsha +set +get +del +pttl +pexpire +time";

    for rules in [minimum, "~* &* +@all -@dangerous"] {
        let server = RedisServer::builder().user("app", "word", rules).start();
        let url = server.url_of_user("app");

        let error = refusal(&url).await;
        assert!(error.contains("could not be read") && error.contains("`+info`"), "{error}");
        let lazy = LockManager::builder().connect_lazy(&url).expect("it is valid");
        assert!(lazy.ping().await.is_err_and(|error| error.to_string().contains("`+info`")));

        server.cli(&["ACL", "SETUSER", "app", "+info"]);
        let locks = LockManager::connect(&url).await.expect("it is corrected");

        // A manager that runs only warns.
        server.cli(&["ACL", "SETUSER", "app", "-info"]);
        server.cli(&["CLIENT", "KILL", "USER", "app"]);
        release(locks.acquire("job", &PATIENT).await.expect("it reconnects")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_is_read_if_scripts_may_not_call_info() {
    let server = RedisServer::start();
    let proxy = Proxy::redis_enterprise(&server);
    let url = server.url_through(proxy.port());

    set_policy(&server, "volatile-lru");
    let error = refusal(&url).await;
    assert_refused(&LockManager::builder().connect_lazy(&url).expect("it is valid")).await;

    let places = ["provider's settings", "CONFIG SET", "on the builder", "allow_eviction=true"];
    let places = places.map(|text| error.find(text).expect(text));
    assert!(places.is_sorted(), "{error}");

    set_policy(&server, "noeviction");
    LockManager::connect(&url).await.expect("it is corrected");
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_reports_no_policy_is_accepted() {
    let server = RedisServer::start();

    for reply in [
        || Verdict::Instead(vec!["MISSING".to_owned()]),
        || Verdict::Refuse("BUSY Redis is busy running a script."),
        || Verdict::Instead(vec!["ECHO".to_owned(), "# Memory".to_owned()]),
        || Verdict::Close(""),
    ] {
        let proxy = Proxy::with_rule(server.port(), move |command, _| match command {
            [name, ..] if name == "INFO" => reply(),
            [name, ..] if name == "EVAL" => {
                Verdict::Instead(command.iter().map(|word| word.replace("INFO", "NONE")).collect())
            }
            _ => Verdict::Pass,
        });

        let url = server.url_through(proxy.port());
        for locks in [LockManager::connect(&url).await, LockManager::builder().connect_lazy(&url)] {
            release(locks.expect("it is accepted").lock("job").await.expect("it is free")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_manager_reconnects_to_an_evicting_server() {
    let limited = RedisServer::builder().config("maxmemory", "100mb");
    let server = limited.config("maxmemory-policy", "allkeys-lfu").start();
    set_policy(&server, "noeviction");
    let locks = LockManager::connect(&server.url()).await.expect("it does not evict yet");

    server.restart(Data::Keep);

    assert!(LockManager::connect(&server.url()).await.is_err());
    release(locks.lock("job").await.expect("it reconnects")).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn any_primary_of_a_cluster_is_checked() {
    let cluster = Cluster::start();

    for primary in cluster.primaries() {
        set_policy(primary, "volatile-ttl");
        for url in [cluster.url(), cluster.url_with_seeds()] {
            let error = refusal(&url).await;
            assert!(error.contains(&primary.port().to_string()), "{error}");
        }
        set_policy(primary, "noeviction");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_server_of_a_quorum_is_checked() {
    let servers = [(); 3].map(|()| RedisServer::start());
    set_policy(&servers[2], "allkeys-random");

    let error = refusal(&quorum_url(servers.iter().map(RedisServer::port), "0")).await;
    assert!(error.contains(&servers[2].port().to_string()), "{error}");
}
