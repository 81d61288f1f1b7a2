//! The README's first program, in a process of its own.

use std::process::Command;

use test_support::RedisServer;

include!("first_program.rs");

#[test]
fn first_program_locks_on_redis() {
    let server = RedisServer::start();

    let output = Command::new(std::env::current_exe().expect("it has a path"))
        .args(["--ignored", "--exact", "--nocapture", "recipes::readme::child"])
        .env("REDIS_URL", server.url())
        .output()
        .expect("it starts");

    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("publishing day 7\n"), "{output:?}");

    // It has released its lock before its exit.
    assert_eq!(server.calls("del"), 1);
    assert_eq!(server.cli(&["DBSIZE"]), "0");
}

#[test]
#[ignore = "run by the other test as another process"]
fn child() {
    if std::env::var_os("REDIS_URL").is_some() {
        main().expect("the server runs");
    }
}
