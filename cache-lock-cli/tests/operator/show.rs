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
    let kept = LONG.hold_at_least(Duration::from_mins(1));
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

#[tokio::test(flavor = "multi_thread")]
async fn age_is_shown_or_said_to_be_unknown() {
    let server = RedisServer::start();
    let url = server.url();
    let started = std::time::Instant::now();
    let _guard = hold(&manager(&url).await, "room:1").await;
    tokio::time::sleep(Duration::from_millis(200)).await;

    for command in ["ls", "show"] {
        let (_, shown) = json(&url, &[command, "room:1"]);
        let age = shown[0]["lease"]["age_ms"].as_u64().expect("it is known");
        assert!((195..=started.elapsed().as_millis() + 5).contains(&age.into()), "{shown:?}");
        assert_eq!(shown[0]["lease"]["age_includes_wait"], false);
    }

    // The two lowest bits say that this holder has waited.
    let since_epoch = std::time::UNIX_EPOCH.elapsed().expect("it is later");
    let serial = (since_epoch - Duration::from_hours(2)).as_micros() & !3;
    let waiter = format!("cl2:app-7.4242.00:{:016x}{serial:x}", 0);
    server.cli(&["SET", "room:2", &waiter, "PX", "60000"]);
    server.cli(&["SET", "room:3", "another library", "PX", "60000"]);

    for (key, age) in [("room:2", "up to 2h"), ("room:3", "unknown")] {
        for arguments in [&["ls", "--all", key][..], &["show", key]] {
            let output = cache_lock(&url, arguments).stdout;
            assert!(output.contains(age), "{output}");
        }
    }
    assert!(json(&url, &["show", "room:3"]).1[0]["lease"]["age_ms"].is_null());
}

#[test]
fn recorded_values_are_mentioned_without_their_text() {
    let server = RedisServer::start();
    let show = ["show", "price:1", "--namespace", "shop"];
    assert_eq!(json(&server.url(), &show).1[0]["values"], serde_json::json!([]));

    server.cli(&["SET", "shop:price:{shop:price:1}:result", "\"secret\"", "PX", "600000"]);
    server.cli(&["SET", "shop:price:{shop:price:1}:v2:result", "\"secret\""]);

    let output = cache_lock(&server.url(), &show).stdout;
    assert_eq!(output.matches("recorded value").count(), 2, "{output}");
    assert!(
        output.contains("no expiry, for flights with `version(2)`") && !output.contains("secret"),
        "{output}"
    );

    let (_, shown) = json(&server.url(), &show);
    assert_eq!(shown[0]["values"][0]["version"], 0);
    assert!(shown[0]["values"][0]["remaining_ms"].is_u64(), "{shown:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn key_with_a_fence_is_not_taken_for_a_pattern() {
    let server = RedisServer::start();
    let guard = hold(&manager(&server.url()).await, "page:/a?b=1").await;
    let token = guard.token().as_i64().to_string();
    guard.release().await.expect("no failure");

    let output = cache_lock(&server.url(), &["show", "page:/a?b=1"]);
    assert!(output.stdout.contains(&token) && output.stderr.is_empty(), "{output:?}");
}
