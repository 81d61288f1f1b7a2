use std::{fs, time::Duration};

use cache_lock::LockOptions;
use test_support::{RedisServer, Running, TempDir, wait_until};

use crate::{cache_lock, hold, json, manager};

#[tokio::test(flavor = "multi_thread")]
async fn forced_release_takes_lock_and_raises_fence() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    let guard = hold(&locks, "room:42").await;
    let (code, outcome) = json(&server.url(), &["release", "room:42", "--force", "--yes"]);
    assert_eq!(code, Some(0), "{outcome:?}");
    assert_eq!(outcome[0]["holder"]["process"], std::process::id());
    let number = outcome[0]["fence"].as_i64().expect("a number");
    assert!(number > guard.token().as_i64());
    assert!(guard.extend(Duration::from_mins(1)).await.is_err(), "the holder learns of it");
    let next = manager(&server.url()).await;
    let next = next.acquire("room:42", &LockOptions::new()).await.expect("it is free");
    assert!(next.token().as_i64() > number);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_taken_without_force_and_consent() {
    let server = RedisServer::start();
    let _guard = hold(&manager(&server.url()).await, "room:42").await;
    for (arguments, missing) in [
        (&["release", "room:42"][..], "--force"),
        (&["release", "room:42", "--yes"], "--force"),
        // There is no terminal.
        (&["release", "room:42", "--force"], "--yes"),
    ] {
        let output = cache_lock(&server.url(), arguments);
        assert_eq!(output.code, Some(64), "{output:?}");
        assert!(output.stderr.contains(missing), "{output:?}");
        assert_eq!(cache_lock(&server.url(), &["show", "room:42"]).code, Some(0), "it is held");
    }
}

/// `script` gives the command a terminal.
#[tokio::test(flavor = "multi_thread")]
async fn terminal_is_prompted_first() {
    let server = RedisServer::start();
    let _guard = hold(&manager(&server.url()).await, "room:42").await;
    let exit_code_for = |answer: &str| {
        let program = env!("CARGO_BIN_EXE_cache-lock");
        let command = format!("{program} --redis {} release room:42 --force", server.url());
        let line = format!("echo {answer} | script -qec '{command}' /dev/null");
        let output = Running::start("sh", &["-c", &line]).finish();
        let process = format!("(process {}). Take it away?", std::process::id());
        assert!(output.stdout.contains(&process), "{output:?}");
        output.code
    };
    assert_eq!(exit_code_for("n"), Some(1));
    assert_eq!(cache_lock(&server.url(), &["show", "room:42"]).code, Some(0), "it is held");
    assert_eq!(exit_code_for("y"), Some(0));
    assert_eq!(cache_lock(&server.url(), &["show", "room:42"]).code, Some(1), "it is free");
}

/// The operator's confirmation applied to the previous holder.
#[tokio::test(flavor = "multi_thread")]
async fn lock_that_changes_hands_meanwhile_is_left_alone() {
    let server = RedisServer::start();
    let locks = manager(&server.url()).await;
    let guard = hold(&locks, "room:42").await;
    let dir = TempDir::new("answer");
    let decided = dir.join("decided");
    let program = env!("CARGO_BIN_EXE_cache-lock");
    let command = format!("{program} --redis {} release room:42 --force", server.url());
    let line = format!(
        "(until [ -e {} ]; do sleep 0.01; done; echo y) | script -qec '{command}' /dev/null",
        decided.display()
    );
    server.cli(&["CONFIG", "RESETSTAT"]);
    let running = Running::start("sh", &["-c", &line]);
    wait_until("it has read the record", || server.calls("pttl") > 0);
    guard.release().await.expect("it is held");
    let next = hold(&locks, "room:42").await;
    fs::write(decided, "").expect("the directory is writable");
    let output = running.finish();
    assert_eq!(output.code, Some(1), "{output:?}");
    next.extend(Duration::from_mins(1)).await.expect("it is held");
}

#[test]
fn free_lock_stays_as_it_is() {
    let server = RedisServer::start();
    let output = cache_lock(&server.url(), &["release", "room:42", "--force", "--yes"]);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_eq!(server.cli(&["DBSIZE"]), "0");
}

#[test]
fn value_that_may_be_no_lock_gets_a_warning() {
    let server = RedisServer::start();
    let marked_at_the_limit = "x".repeat(256) + "+x";

    for (value, warning, code) in [
        ("Ann".to_owned(), "may not be a lock", 0),
        ("x".repeat(256), "may not be a lock", 0),
        ("x".repeat(257), "too long to be a lock", 1),
        (marked_at_the_limit, "too long to be a lock", 1),
    ] {
        for json in [&[][..], &["--json"]] {
            server.cli(&["SET", "user:42", &value, "EX", "600"]);
            let arguments = [&["release", "user:42", "--force", "--yes"], json].concat();
            let output = cache_lock(&server.url(), &arguments);

            assert!(output.stderr.contains(warning), "{output:?}");
            assert_eq!(output.stderr.starts_with(r#"{"warning":"#), !json.is_empty());
            assert_eq!(output.code, Some(code));
            assert_eq!(server.cli(&["EXISTS", "user:42"]), code.to_string());
        }
    }
}

#[test]
fn foreign_value_without_an_expiry_is_not_deleted() {
    let server = RedisServer::start();
    server.cli(&["SET", "stock:7", "250"]);

    let output = cache_lock(&server.url(), &["release", "stock:7", "--force", "--yes"]);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stderr.contains("and run `DEL 'stock:7'`"), "{output:?}");
    assert_eq!(server.cli(&["GET", "stock:7"]), "250");
}

#[tokio::test(flavor = "multi_thread")]
async fn own_lock_without_an_expiry_is_released() {
    let server = RedisServer::start();
    let _guard = hold(&manager(&server.url()).await, "room:42").await;
    server.cli(&["PERSIST", "room:42"]);

    assert_eq!(
        cache_lock(&server.url(), &["release", "room:42", "--force", "--yes"]).code,
        Some(0)
    );
}
