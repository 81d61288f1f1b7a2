//! The probe of a new connection, behind a proxy that closes connections.

use std::time::Duration;

use cache_lock::LockManager;
use test_support::{Proxy, RedisServer, Verdict};

use crate::common::{
    simulated::simulated,
    store::{LONG, PATIENT, release},
};

simulated! {
    alone:
        manager_backs_off_from_a_load_balancer_without_a_server,
        allowing_eviction_saves_the_second_probe;
}

async fn manager_backs_off_from_a_load_balancer_without_a_server() {
    let server = RedisServer::start();
    let balancer = Proxy::with_rule(server.port(), |_, _| Verdict::Close(""));
    let url = server.url_through(balancer.port());
    let locks = LockManager::builder().connect_lazy(&url).expect("it is valid");

    let options = LONG.timeout(Duration::from_secs(10));
    let error = locks.acquire("job", &options).await.expect_err("no server runs");

    assert!(balancer.accepted() < 1000, "{} connections", balancer.accepted());
    assert!(error.to_string().contains("may be down"), "{error}");
}

async fn allowing_eviction_saves_the_second_probe() {
    let server = RedisServer::start();
    let proxy = Proxy::with_rule(server.port(), |command, _| match command {
        [name, _, keys, ..] if name == "EVAL" && keys == "0" => Verdict::Close(""),
        _ => Verdict::Pass,
    });

    let allowing = LockManager::builder().allow_eviction(true);
    let _locks = allowing.connect(&server.url_through(proxy.port())).await.expect("it runs");

    assert_eq!(proxy.accepted(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn loading_server_is_reported_behind_a_proxy_that_closes_at_info() {
    let server = RedisServer::start();
    server.cli(&["SET", "data", "1"]);
    server.restart_loading();
    let proxy = Proxy::with_rule(server.port(), |command, _| match command {
        [name, ..] if name == "INFO" => Verdict::Close(""),
        _ => Verdict::Pass,
    });

    let url = server.url_through(proxy.port());
    let locks = LockManager::connect(&url).await.expect("it need not wait for the data");
    let error = locks.try_lock("job").await.expect_err("it is loading");
    assert!(error.to_string().contains("loading"), "{error}");

    server.finish_loading();
    release(locks.acquire("job", &PATIENT).await.expect("it is free")).await;
}
