//! Readers and permits, as the command shows and releases them.

use std::time::Duration;

use cache_lock::LockOptions;
use serde_json::Value;
use test_support::{RedisServer, wait_until};

use crate::{cache_lock, manager};

#[tokio::test(flavor = "multi_thread")]
async fn kind_and_count_are_shown_and_all_shares_are_released() {
    let (server, options) = (RedisServer::start(), LockOptions::new());
    let (url, locks) = (server.url(), manager(&server.url()).await);
    let _reader = locks.acquire_read("doc:1", &options).await.expect("it is free");
    let mut permits = Vec::new();
    for _ in 0..7 {
        permits.push(locks.acquire_permit("gateway", 8, &options).await.expect("one is free"));
    }
    let listed = cache_lock(&url, &["ls"]).stdout;
    assert!(
        listed.contains("the readers of 1 manager") && listed.contains("7 permits"),
        "{listed}"
    );
    let shown = cache_lock(&url, &["show", "gateway"]).stdout;
    let summary = format!("(process {}): 7 permits, up to", std::process::id());
    assert!(shown.contains("7 of 8 in use") && shown.contains(&summary), "{shown}");
    assert!(shown.matches("(process").count() == 1 && !shown.contains("writer"), "{shown}");
    let shown: Value =
        cache_lock(&url, &["--json", "show", "gateway"]).stdout.parse().expect("it is JSON");
    assert_eq!((&shown["lease"]["kind"], &shown["lease"]["count"]), (&"permit".into(), &7.into()));
    assert_eq!(shown["lease"]["limit"], 8);

    let released = cache_lock(&url, &["release", "gateway", "--force", "--yes"]).stdout;
    assert!(
        released.contains("from the holders of 7 permits.\nEach holder may keep running"),
        "{released}"
    );
    assert_eq!(server.cli(&["EXISTS", "gateway"]), "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_writer_is_marked() {
    let (server, options) = (RedisServer::start(), LockOptions::new().timeout(Duration::MAX));
    let (url, locks) = (server.url(), manager(&server.url()).await);
    let _reader = locks.acquire_read("doc:1", &options).await.expect("it is free");
    let _writer = tokio::spawn(async move { locks.acquire("doc:1", &options).await });
    let marked = format!("(process {}) is waiting, so no new reader", std::process::id());
    wait_until("it is shown", || cache_lock(&url, &["show", "doc:1"]).stdout.contains(&marked));
}
