use std::time::Duration;

use test_support::RedisServer;

use crate::{LONG, cache_lock, hold, json, manager, wait_for};

#[tokio::test(flavor = "multi_thread")]
async fn one_lock_is_shown_whole() {
    let server = RedisServer::start();
    let url = server.url();
    let guard = hold(&manager(&url).await, "room:42").await;
    let _first = wait_for(&server, &url, "room:42", 0).await;
    let _second = wait_for(&server, &url, "room:42", 1).await;
    let output = cache_lock(&url, &["show", "room:42"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    let process = format!("(process {})", std::process::id());
    assert_eq!(
        output.stdout.matches(&process).count(),
        3,
        "the holder and two waiters: {output:?}"
    );
    assert!(output.stdout.contains(&guard.token().as_i64().to_string()), "{output:?}");
    assert!(output.stdout.contains(" left"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn free_lock_has_exit_code_of_its_own() {
    let server = RedisServer::start();
    let output = cache_lock(&server.url(), &["show", "room:42"]);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stdout.starts_with("room:42 is free"), "{output:?}");
    let (code, shown) = json(&server.url(), &["show", "room:42"]);
    assert_eq!((code, shown[0]["lease"].is_null()), (Some(1), true));
}

#[tokio::test(flavor = "multi_thread")]
async fn record_without_expiry_comes_with_advice() {
    let server = RedisServer::start();
    let _guard = hold(&manager(&server.url()).await, "room:42").await;
    assert!(!cache_lock(&server.url(), &["show", "room:42"]).stdout.contains("no expiry"));
    server.cli(&["PERSIST", "room:42"]);
    let output = cache_lock(&server.url(), &["show", "room:42"]).stdout;
    assert!(output.contains("no expiry") && output.contains("release --force"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn kept_and_retainable_locks_are_labelled() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    let kept = LONG.hold_at_least(Duration::from_secs(60));
    locks.run("job:1", &kept, async |_| ()).await.expect("it is free");
    let (_, shown) = json(&server.url(), &["show", "job:1"]);
    assert_eq!(shown[0]["lease"]["kept"], true, "{shown:?}");
    assert_eq!(shown[0]["lease"]["holder"]["process"], std::process::id());

    assert!(
        locks.receives_pushes().await.expect("it is there"),
        "other managers can demand the lock"
    );
    let retained = LONG.retain(Duration::from_millis(100));
    let _guard = locks.acquire("job:2", &retained).await.expect("it is free");
    let (_, shown) = json(&server.url(), &["show", "job:2"]);
    let lease = &shown[0]["lease"];
    assert_eq!((&lease["kept"], &lease["retainable"]), (&false.into(), &true.into()), "{shown:?}");
}

#[test]
fn what_is_no_lock_is_an_error() {
    let server = RedisServer::start();
    server.cli(&["HSET", "user", "name", "Ann"]);
    let output = cache_lock(&server.url(), &["show", "user"]);
    assert_eq!(output.code, Some(69), "{output:?}");
    assert!(output.stderr.contains("is not a lock"), "{output:?}");
    assert_eq!(cache_lock(&server.url(), &["show", "a}b"]).code, Some(64));
}
