//! A password appears nowhere: not in errors, not in debug output, not in logs.

use std::{error::Error, time::Duration};

use cache_lock::{LockError, LockKey, LockManager};
use test_support::{Data, RedisServer};

use crate::common::log::{Log, Record};
use crate::common::store::ONCE;

/// A password and its URL encoding. No part of either may appear anywhere.
const PASSWORD: &str = "hunter2/Tr0ub4dor";
const IN_URL: &str = "hunter2%2FTr0ub4dor";

#[track_caller]
fn assert_secret(text: &str) {
    assert!(!text.contains("hunter2") && !text.contains("Tr0ub4dor"), "{text}");
}

/// Checks every format of an error and of its sources.
#[track_caller]
fn assert_error_secret(error: &LockError) {
    assert_secret(&format!("{error} {error:?} {error:#?}"));
    let mut source = error.source();
    while let Some(error) = source {
        assert_secret(&format!("{error} {error:?}"));
        source = error.source();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_appear_nowhere() {
    let log = Log::record();
    let key = LockKey::new("secrets");
    let server = RedisServer::builder().user("app", PASSWORD, "~* +@all").start();
    let address = format!("127.0.0.1:{}", server.port());
    let url = format!("redis://app:{IN_URL}@{address}/");

    let locks = LockManager::connect(&url).await.expect("the password is right");
    assert_secret(&format!("{locks:?} {:?}", LockManager::builder()));
    let guard = locks.acquire(key.clone(), &ONCE).await.expect("it is free");
    assert_secret(&format!("{guard:?}"));
    server.cli(&["ACL", "SETUSER", "app", "-evalsha"]);
    assert_error_secret(&locks.acquire("hall", &ONCE).await.expect_err("it is forbidden"));
    server.cli(&["ACL", "DELUSER", "app"]);
    assert_error_secret(&locks.acquire("hall", &ONCE).await.expect_err("there is no such user"));
    assert_error_secret(&LockManager::connect(&url).await.expect_err("there is no such user"));
    server.kill();
    assert_error_secret(&locks.acquire("hall", &ONCE).await.expect_err("the server is dead"));
    assert_error_secret(&guard.release().await.expect_err("the server is dead"));
    assert_error_secret(&LockManager::connect(&url).await.expect_err("the server is dead"));
    server.restart(Data::Lose);

    let sentinel = RedisServer::builder().sentinel_of(&server, 1).start();
    let sentinel_url = sentinel.sentinel_url(&format!("redis://{address}/"));
    for url in [
        format!("redis://app:{PASSWORD}@{address}/"),
        format!("redis://app:{IN_URL}@{address}/x"),
        format!("redis://app:{IN_URL}@[::1/"),
        format!("redis:app:{IN_URL}@{address}"),
        format!("http://app:{IN_URL}@{address}"),
        format!("redis://app:{IN_URL}{address}"),
        format!("app:{IN_URL}@{address}"),
        format!("unix:///no/socket?pass={IN_URL}"),
        format!("unix:///:{IN_URL}@/no/socket"),
        format!("unix:///:{IN_URL}={IN_URL}@/no/socket"),
        format!("unix:///no/socket&pass={IN_URL}:x@{IN_URL}"),
        format!("unix:///no/socket&pass={IN_URL}"),
        format!("unix:///no/socket%3Fpass={IN_URL}"),
        format!("{sentinel_url};sentinelPassword={IN_URL}"),
        format!("unix:///no/socket?pass={IN_URL}&db=x"),
        format!("redis://{address}/?password={IN_URL}&protocol=x"),
    ] {
        let connecting = tokio::time::timeout(Duration::from_mins(1), LockManager::connect(&url));
        let error = connecting.await.expect("within 5 s").expect_err(&url);
        assert_error_secret(&error);
    }

    let is_failure = |record: &Record| record.message().contains("not released");
    assert!(log.about(&key).iter().any(is_failure), "it is logged");
    for record in log.matching(|_| true) {
        assert_secret(&format!("{record:?}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn password_in_the_place_of_the_user_appears_nowhere() {
    let log = Log::record();
    let start = || RedisServer::builder().user("app", PASSWORD, "~* +@all").start();
    let servers = [start(), start()];
    let sentinel = RedisServer::builder().sentinel_of(&servers[0], 1).start();
    let [first, second] = servers.each_ref().map(|server| format!("127.0.0.1:{}", server.port()));

    let plain = format!("redis://{IN_URL}:app@{first}/");
    let behind_sentinel = sentinel.sentinel_url(&plain);
    for url in [
        format!("{behind_sentinel}&sentinelUsername={IN_URL}&sentinelPassword=app"),
        format!("redis-cluster://{IN_URL}:app@{first}?node={second}"),
        format!("redis-quorum://{IN_URL}:app@{first}?node={second}"),
        format!("{}?user={IN_URL}&pass=app", servers[0].unix_url()),
        behind_sentinel,
        plain,
    ] {
        assert_error_secret(&LockManager::connect(&url).await.expect_err(&url));

        let locks = LockManager::builder().connect_lazy(&url).expect(&url);
        assert_error_secret(&locks.acquire("hall", &ONCE).await.expect_err(&url));
        assert_secret(&format!("{locks:?} {:?}", locks.server()));
    }

    for record in log.matching(|_| true) {
        assert_secret(&format!("{record:?}"));
    }
}

/// It is refused before any lookup, which would send the password to a name server.
#[tokio::test]
async fn encoded_login_in_the_place_of_a_host_is_refused() {
    let once = format!("app%3A{IN_URL}%40127.0.0.1:1");
    let twice = once.replace('%', "%25");

    for host in [&once, &twice, &format!("app%3a{IN_URL}")] {
        for url in [
            format!("redis://{host}"),
            format!("redis-cluster://{host}"),
            format!("redis-cluster://127.0.0.1:1?node={host}"),
            format!("redis-quorum://{host}?node=127.0.0.1:2"),
            format!("redis-quorum://127.0.0.1:2?node={host}"),
            format!("redis-sentinel://{host}?sentinelServiceName=main"),
            format!("redis-sentinel://127.0.0.1:1?sentinelServiceName=main&node={host}"),
            format!("unix://{host}/no/socket"),
        ] {
            assert_error_secret(&LockManager::builder().connect_lazy(&url).expect_err(&url));
        }
    }

    let client = redis::Client::open(format!("redis://{once}")).expect("redis-rs accepts it");
    let connected = LockManager::builder().connect_to(client.get_connection_info()).await;
    let error = connected.expect_err("it has no host");
    assert_error_secret(&error);
    assert!(error.to_string().contains("USER:PASSWORD@host"), "{error}");
}

#[cfg(feature = "tls")]
#[test]
fn tls_settings_without_tls_are_refused() {
    let server = RedisServer::builder().tls().start();
    let config = cache_lock::TlsConfig::new().root_certificate_file(server.ca_certificate());
    let connect = |url: &str| LockManager::builder().tls(config.clone()).connect_lazy(url);

    connect(&server.tls_url()).expect("the URL has TLS");

    for url in [
        "redis://:hunter2@127.0.0.1:1",
        "redis-cluster://:hunter2@127.0.0.1:1",
        "redis-quorum://:hunter2@127.0.0.1:1?node=127.0.0.1:2",
        "redis-sentinel://:hunter2@127.0.0.1:1?sentinelServiceName=main",
    ] {
        let error = connect(url).expect_err(url);
        assert_error_secret(&error);
        assert!(error.to_string().contains("clear text; start it with `rediss`"), "{error}");
    }
}
