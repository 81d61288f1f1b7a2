use serde_json::json;
use test_support::{LONG_LEASE, RedisServer, ReplicatedRedis};

use crate::{cache_lock, hold, json, manager, wait_for};

fn keys(url: &str, arguments: &[&str]) -> Vec<String> {
    let (code, locks) = json(url, arguments);
    assert_eq!(code, Some(0));
    locks.iter().filter_map(|lock| lock["key"].as_str().map(str::to_owned)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn held_locks_have_holders_and_waiters() {
    let server = RedisServer::start();
    let url = server.url();
    let locks = manager(&url).await;
    let (first, _second) = (hold(&locks, "room:1").await, hold(&locks, "room:2").await);
    let _waiter = wait_for(&server, &url, "room:1", 0).await;
    server.cli(&["SET", "room:3", "cl2: no token"]);

    let (code, found) = json(&url, &["ls", "room:*"]);
    assert_eq!(code, Some(0));
    assert_eq!(found.len(), 2, "{found:?}");
    let process = std::process::id();
    assert_eq!(found[0]["key"], "room:1");
    assert_eq!(found[0]["lease"]["holder"]["process"], process);
    assert_eq!(found[0]["waiters"][0]["process"], process);
    assert_eq!(found[0]["fence"], first.token().as_i64());
    assert!(
        found[0]["lease"]["remaining_ms"]
            .as_u64()
            .is_some_and(|left| u128::from(left) <= LONG_LEASE.as_millis())
    );
    assert_eq!(found[1]["waiters"], json!([]));
    assert_eq!(keys(&url, &["ls", "*:2"]), ["room:2"]);

    let output = cache_lock(&url, &["ls"]);
    let lines: Vec<_> = output.stdout.lines().collect();
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(
        lines[1].starts_with("room:1 ") && lines[1].contains(&process.to_string()),
        "{lines:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_of_different_slots_are_listed() {
    let server = RedisServer::cluster_of_one();
    let url = server.url_through(server.port());
    let locks = manager(&url).await;
    let _guards = [hold(&locks, "room:1").await, hold(&locks, "room:2").await];
    assert_eq!(keys(&url, &["ls"]), ["room:1", "room:2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_found_among_many_keys() {
    let server = RedisServer::start();
    // On a busy machine, one script for all keys would outlast the client's timeout.
    let fill = "for i = 1, 2000 do redis.call('SET', ARGV[1] .. i, 'value', 'EX', 1000) end";
    for batch in 0..50 {
        server.cli(&["EVAL", fill, "0", &format!("session:{batch}:")]);
    }

    let locks = manager(&server.url()).await;
    let _guards = [hold(&locks, "room:1").await, hold(&locks, "room:2").await];
    server.cli(&["CONFIG", "RESETSTAT"]);
    assert_eq!(keys(&server.url(), &["ls"]), ["room:1", "room:2"]);
    assert_eq!(server.calls("keys"), 0);
    assert!(server.calls("scan") >= 100, "no request reads all keys at once");
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_records_are_distinguished() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    hold(&locks, "room:2").await.release().await.expect("it is held");
    server.cli(&["SET", "room:1", "0b5e8bfe92a34c6e", "PX", "60000"]);
    // This string has no expiry, but has the key of a lock.
    server.cli(&["SET", "room:2", "0b5e8bfe92a34c6e"]);
    server.cli(&["SET", "name", "Ann"]);
    server.cli(&["SET", "page", &"x".repeat(1000), "PX", "60000"]);
    server.cli(&["HSET", "user", "name", "Ann"]);
    assert_eq!(keys(&server.url(), &["ls"]), [""; 0]);
    assert_eq!(keys(&server.url(), &["ls", "--all"]), ["room:1", "room:2"]);
    let output = cache_lock(&server.url(), &["ls", "--all"]).stdout;
    assert!(output.contains("foreign") && output.contains("NO EXPIRY"), "{output}");
}

/// A user that may not touch every key sees the locks of its own, and learns that there may be
/// others.
#[tokio::test(flavor = "multi_thread")]
async fn keys_of_others_are_counted() {
    let rules = "~room:* +scan +eval +getrange +get +pttl +zrange";
    let server = RedisServer::builder().user("app", "word", rules).start();
    let locks = manager(&server.url()).await;
    let _guards = [hold(&locks, "room:1").await, hold(&locks, "hall:1").await];
    let output = cache_lock(&server.url_of_user("app"), &["ls"]);
    assert!(output.stdout.contains("room:1") && !output.stdout.contains("hall:1"), "{output:?}");
    // The lock and its fence.
    assert!(output.code == Some(0) && output.stderr.contains("are not listed: 2"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_behind_sentinels_are_listed() {
    let servers = ReplicatedRedis::start();
    let _guard = hold(&manager(&servers.url()).await, "room:1").await;
    assert_eq!(keys(&servers.url(), &["ls"]), ["room:1"]);
    let (code, shown) = json(&servers.url(), &["show", "room:1"]);
    assert_eq!((code, &shown[0]["key"]), (Some(0), &json!("room:1")));
    let (code, outcome) = json(&servers.url(), &["release", "room:1", "--force", "--yes"]);
    assert_eq!((code, &outcome[0]["released"]), (Some(0), &json!(true)));
}
