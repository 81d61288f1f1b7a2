//! A password in the wrong place is neither printed nor stored.

use test_support::RedisServer;

use crate::cache_lock;

const SUBCOMMANDS: [&[&str]; 5] = [
    &["exec", "job", "true"],
    &["ls"],
    &["show", "job"],
    &["release", "job", "--force", "--yes"],
    &["doctor"],
];

/// Runs the command with and without `--json`, and returns the last error.
#[track_caller]
fn assert_fails_in_secret(url: &str, arguments: &[&str], code: i32) -> String {
    let outputs = [&["--json"][..], &[]].map(|json| cache_lock(url, &[json, arguments].concat()));

    for output in &outputs {
        assert!(!format!("{output:?}").contains("hunter2"), "{arguments:?}: {output:?}");
        assert_eq!(output.code, Some(code), "{arguments:?}: {output:?}");
    }
    outputs[1].stderr.clone()
}

#[test]
fn url_with_a_login_is_no_key() {
    let server = RedisServer::start();

    for key in [
        "redis://:hunter2@host",
        "rediss://hunter2@host",
        "REDIS://ann:12/hunter2@host",
        "redis://ann%3Ahunter2%40host",
        "redis-cluster://a?node=ann:hunter2@b",
        "redis-quorum://a?node=ann%3Ahunter2%40b",
        "redis-sentinel://a?sentinelServiceName=main&sentinelPassword=hunter2",
        "unix:///run/redis.sock?pass=hunter2",
        "migrate:postgres://ann:hunter2@host/shop",
        "postgres://ann:x/hunter2@host/shop",
        "copy:https://example.org/,https://hunter2@example.org/",
    ] {
        for arguments in [
            &["exec", key, "printenv", "CACHE_LOCK_KEY"][..],
            &["exec", "job", "--label", key, "true"],
            &["ls", key],
            &["ls", "--namespace", key],
            &["show", key],
            &["release", key, "--force", "--yes"],
            &["doctor", "--prefix", key],
            &["man", key],
        ] {
            let error = assert_fails_in_secret(&server.url(), arguments, 64);
            assert!(error.contains("--redis") && error.contains("remove"), "{error}");
        }
    }

    assert_eq!(server.cli(&["DBSIZE"]), "0");
}

#[test]
fn url_without_a_login_is_a_key() {
    let server = RedisServer::start();

    for key in [
        "https://example.org/page?compass=1&mail=ann%40example.org",
        "crawl:https://example.org:8443/@ann",
        "http://[::1]/@ann",
        "migrate:redis://host:6379/2",
        "user:ann@example.org",
    ] {
        let output = cache_lock(&server.url(), &["exec", key, "printenv", "CACHE_LOCK_KEY"]);
        assert_eq!((output.code, output.stdout.trim_end()), (Some(0), key), "{output:?}");
        assert_eq!(cache_lock(&server.url(), &["show", key]).code, Some(1), "{key}");
    }
}

#[test]
fn url_as_a_further_argument_is_not_shown() {
    let server = RedisServer::start();

    for url in ["redis://:hunter2@host", "redis://ann%3Ahunter2%40host"] {
        assert_fails_in_secret(&server.url(), &["exec", "job", url], 127);
        assert_fails_in_secret(&server.url(), &["show", "job", url], 64);
    }
}

#[test]
fn password_in_the_place_of_the_user_is_not_shown() {
    let server = RedisServer::builder().user("app", "hunter2", "~* &* +@all").start();
    let url = format!("redis://hunter2:app@127.0.0.1:{}", server.port());

    for arguments in SUBCOMMANDS {
        assert_fails_in_secret(&url, arguments, 69);
    }
}

#[test]
fn encoded_login_in_the_place_of_the_host_is_not_shown() {
    for arguments in SUBCOMMANDS {
        assert_fails_in_secret("redis://app%3Ahunter2%40127.0.0.1:1", arguments, 64);
    }
}
