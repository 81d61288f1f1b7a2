//! Parameters in the query of a URL.

use cache_lock::{BackendErrorKind, LockError, LockManager};
use test_support::{Proxy, RedisServer};

use crate::common::{
    log::Log,
    store::{PATIENT, release},
};

/// Returns the message with which a URL is refused.
async fn refusal(url: &str) -> String {
    assert!(LockManager::builder().connect_lazy(url).is_err(), "{url} is accepted");
    let error = LockManager::connect(url).await.expect_err(url);
    let LockError::Connect { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Configuration, "{error}");
    assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    error.to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn parameter_that_requests_tls_is_refused_before_connecting() {
    let server = RedisServer::builder().password("hunter2").start();
    let proxy = Proxy::start(server.port());
    let url = server.url_through(proxy.port());
    for query in [
        "ssl=true",
        "SSL=True",
        "tls=1",
        "tls",
        "%73sl=yes",
        "useSsl=true",
        "enable-tls=on",
        "secure=true",
        "scheme=tls",
        "encrypt=true",
        "sslmode=require",
        "ssl_cert_reqs=required",
        "ssl_ca_certs=/etc/ca.pem",
        "timeout=5&ssl=true",
        "timeout=5;ssl=true",
    ] {
        let message = refusal(&format!("{url}?{query}")).await;
        assert!(message.contains("write `rediss://`"), "{query}: {message}");
    }
    let behind_sentinels = url.replace("redis://", "redis-sentinel://");
    let message = refusal(&format!("{behind_sentinels}?sentinelServiceName=main&ssl=true")).await;
    assert!(message.contains("write `rediss-sentinel://`"), "{message}");
    assert_eq!(proxy.accepted(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn parameter_that_requests_another_database_is_refused_before_connecting() {
    let server = RedisServer::builder().password("hunter2").start();
    let proxy = Proxy::start(server.port());
    let url = server.url_through(proxy.port());
    for rest in [
        "?db=3",
        "?DB=3",
        "?database=3",
        "?dbNumber=3",
        "?defaultDatabase=3",
        "1?db=3",
        "?db=0&db=3",
    ] {
        let message = refusal(&format!("{url}{rest}")).await;
        assert!(message.contains("`/3`"), "{rest}: {message}");
    }
    assert!(refusal(&format!("{url}?db=hunter2")).await.contains("database"));
    assert_eq!(proxy.accepted(), 0);
    let message = refusal(&format!("{}&database=3", server.unix_url())).await;
    assert!(message.contains("`db=3`"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn harmless_parameters_keep_working() {
    let server = RedisServer::start();
    let url = server.url_through(server.port());
    let unix = format!("{}?db=3", server.unix_url());
    for (url, database) in [
        (format!("{url}?ssl=false&tls=0&sslmode=disable&ssl_cert_reqs=none"), "db0"),
        (format!("{url}?db=0"), "db0"),
        (format!("{url}?db="), "db0"),
        (format!("{url}3?db=3"), "db3"),
        (unix, "db3"),
    ] {
        server.cli(&["FLUSHALL"]);
        let locks = LockManager::connect(&url).await.expect(&url);
        release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;
        assert!(server.cli(&["INFO", "keyspace"]).contains(database), "{url}");
    }
    let builder = LockManager::builder().database(3);
    builder.connect(&format!("{url}?db=3")).await.expect("the builder selects the database");
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_parameters_are_logged_once_without_values() {
    let (log, server) = (Log::record(), RedisServer::start());
    let url = server.url_through(server.port());
    LockManager::connect(&format!("{url}?protocol=resp3")).await.expect("the server runs");
    assert_eq!(log.count(server.port(), "ignored"), 0);

    let url = format!("{url}?socket_timeout=5&hunter1&key:hunter2=x&pw=hunter3&hunter4=x");
    let locks = LockManager::connect(&url).await.expect("the server runs");
    server.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    release(locks.acquire("room", &PATIENT).await.expect("it is free")).await;
    assert_eq!(log.count(server.port(), "ignored"), 1);
    let logged = log.matching(|record| record.field("parameters").contains("socket_timeout"));
    assert!(logged.len() == 1 && !format!("{logged:?}").contains("hunter"), "{logged:?}");
}

#[test]
fn restart_wait_is_read_like_any_other_duration() {
    for (text, seconds) in [("0", 0), ("30S", 30), ("1m30s", 90), ("2000ms", 2), ("1h", 3600)] {
        let url = format!("redis-quorum://127.0.0.1:1?node=127.0.0.1:2&restart_wait={text}");
        let locks = LockManager::builder().connect_lazy(&url).expect(text);
        assert_eq!(locks.restart_wait().map(|wait| wait.as_secs()), Some(seconds));
    }
}

#[tokio::test]
async fn variable_in_the_place_of_the_port_is_named() {
    for url in ["redis://127.0.0.1:${PORT}", "redis-cluster://:hunter2@127.0.0.1:$PORT/"] {
        assert!(refusal(url).await.contains("unexpanded variable"), "{url}");
    }
}

#[tokio::test]
async fn sharded_takes_true_or_false() {
    assert!(refusal("redis://127.0.0.1:1/?sharded=perhaps").await.contains("`sharded=true`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn client_of_redis_rs_supplies_the_address_the_password_and_the_database() {
    let server = RedisServer::builder().password("hunter2").start();
    let client = redis::Client::open(format!("redis://:hunter2@127.0.0.1:{}/3", server.port()))
        .expect("a URL");
    let locks =
        LockManager::builder().connect_to(client.get_connection_info()).await.expect("it runs");
    let _guard = locks.lock("room").await.expect("free");
    assert!(server.cli(&["INFO", "keyspace"]).contains("db3:"));
    assert!(
        locks.receives_pushes().await.expect("it runs"),
        "the client's RESP2 is not taken over"
    );

    let (host, port) = ("127.0.0.1".to_owned(), server.port());
    let insecure = redis::ConnectionAddr::TcpTls { host, port, insecure: true, tls_params: None };
    let insecure = client.get_connection_info().clone().set_addr(insecure);
    let error =
        LockManager::builder().connect_to(&insecure).await.expect_err("it would ignore that");
    assert!(
        error.to_string().contains("`LockManagerBuilder::tls`") && !error.is_retryable(),
        "{error}"
    );
}

#[tokio::test]
async fn sharded_server_of_a_quorum_is_refused() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let [first, second] = servers.each_ref().map(|server| server.url_through(server.port()));
    let builder = LockManager::builder().restart_wait(std::time::Duration::ZERO);
    let urls = |sharded| [format!("\"{first}?sharded={sharded}\""), second.clone()];

    let error = builder.clone().connect_quorum(urls(true)).await.expect_err("it has a proxy");
    assert!(error.to_string().contains("remove `sharded`"), "{error}");

    builder.connect_quorum(urls(false)).await.expect("they run");
}

#[tokio::test]
async fn parameter_that_would_move_the_locks_is_refused() {
    for (query, remedy) in [
        ("namespace=hunter2", "`LockManagerBuilder::namespace`"),
        ("Namespace=hunter2", "`LockManagerBuilder::namespace`"),
        ("node=hunter2&node=c", "`redis-quorum://`"),
    ] {
        for url in ["redis://127.0.0.1:1", "unix:///nowhere"] {
            let error = refusal(&format!("{url}?{query}")).await;
            for part in [remedy, "stop the old processes first", "only remove the parameter"] {
                assert!(error.contains(part), "{error}");
            }
        }
    }
}
