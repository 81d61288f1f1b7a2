//! Namespaces and labels, as the commands show them.

use cache_lock::LockManager;
use test_support::{RedisServer, Running};

use crate::{LONG, cache_lock, hold, json, manager};

#[tokio::test(flavor = "multi_thread")]
async fn commands_need_only_the_rights_to_their_namespace() {
    let server = RedisServer::builder()
        .user("app", "word", "~shop:locks:* resetchannels &cl2:* +@all")
        .start();
    let url = server.url_of_user("app");
    let builder = LockManager::builder().namespace("shop:locks").label("pod-7.eu");
    let locks = builder.connect(&url).await.expect("it runs");
    let _guards =
        (hold(&locks, "room:42").await, hold(&manager(&server.url()).await, "room:1").await);
    let _permit = locks.acquire_permit("gateway", 2, &LONG).await.expect("it is free");
    let run = |arguments: &[&str]| {
        let start =
            ["CACHE_LOCK_NAMESPACE=shop:locks", env!("CARGO_BIN_EXE_cache-lock"), "--redis", &url];
        Running::start("env", &[&start, arguments].concat()).finish()
    };

    let listed = run(&["ls"]);
    let lines: Vec<_> = listed.stdout.lines().collect();
    assert!(
        lines.len() == 3 && lines[0].contains("WAITING PROCESSES") && listed.stderr.is_empty(),
        "{listed:?}"
    );
    assert!(
        lines[1].starts_with("gateway ") && lines[1].contains("1 permit (pod-7.eu)"),
        "{listed:?}"
    );
    assert!(lines[2].starts_with("room:42 ") && lines[2].contains(", pod-7.eu)"), "{listed:?}");
    assert!(run(&["ls", "room:"]).stderr.contains("write `room:*`"));
    assert!(run(&["show", "room:42"]).stdout.contains(", pod-7.eu)"));
    let shown = &json(&url, &["show", "room:42", "--namespace", "shop:locks"]).1[0];
    assert!(
        shown["key"] == "room:42"
            && shown["lease"]["holder"]["label"] == "pod-7.eu"
            && shown["fence"].is_i64(),
        "{shown}"
    );

    let report = run(&["doctor"]);
    assert!(report.code == Some(0) && !report.stdout.contains("not checked"), "{report:?}");
    assert_eq!(run(&["release", "room:42", "--force", "--yes"]).code, Some(0));
    assert_eq!(server.cli(&["EXISTS", "shop:locks:room:42", "room:1"]), "1");
    assert_eq!(cache_lock(&url, &["ls", "--namespace", "{shop}"]).code, Some(64));
}

#[tokio::test(flavor = "multi_thread")]
async fn pattern_or_doubled_namespace_is_not_reported_as_free() {
    let server = RedisServer::start();
    let url = server.url();
    let locks = LockManager::builder().namespace("shop").connect(&url).await.expect("it runs");
    let _guards = (hold(&locks, "wallet:3").await, hold(&locks, "literal:*").await);
    let run =
        |arguments: &[&str]| cache_lock(&url, &[arguments, &["--namespace", "shop"]].concat());

    for (key, explanation) in [
        ("wallet:*", "a pattern is not expanded; list the locks with `cache-lock ls 'wallet:*'`"),
        ("shop:wallet:3", "the namespace is doubled, since it precedes each key; write 'wallet:3'"),
    ] {
        for command in [&["show"][..], &["show", "--json"], &["release", "--force", "--yes"]] {
            let output = run(&[command, &[key]].concat());
            assert_eq!(output.code, Some(1), "{output:?}");
            assert!(output.stderr.contains(explanation), "{output:?}");
            assert!(!format!("{output:?}").contains("is free"), "{output:?}");
        }
    }

    for key in ["wallet:3", "literal:*"] {
        let output = run(&["show", key]);
        assert_eq!((output.code, &*output.stderr), (Some(0), ""));
    }
}
