//! Input as people type it, and output that a terminal or a program can read.

use serde_json::Value;
use test_support::{Proxy, RedisServer, Running, Verdict};

use crate::{cache_lock, hold, json, manager};

const WARNING: &str = "may not be a lock";

#[test]
fn ordinary_string_comes_with_a_warning_and_no_advice() {
    let server = RedisServer::start();
    server.cli(&["SET", "session:1", "Ann"]);
    server.cli(&["SET", "session:2", "Bob", "EX", "600"]);
    for key in ["session:1", "session:2"] {
        let shown = cache_lock(&server.url(), &["show", key]).stdout;
        assert!(shown.contains(WARNING) && !shown.contains("--force"), "{shown}");
    }
    // `script` gives the command a terminal.
    let command = format!(
        "{} --redis {} release session:2 --force",
        env!("CARGO_BIN_EXE_cache-lock"),
        server.url()
    );
    let output =
        Running::start("sh", &["-c", &format!("echo n | script -qec '{command}' /dev/null")])
            .finish();
    assert!(output.stdout.contains(WARNING), "{output:?}");
    assert_eq!(server.cli(&["GET", "session:2"]), "Bob");
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_of_a_key_never_reach_the_terminal() {
    let (server, key) = (RedisServer::start(), "a\u{1b}[2J\u{9b}\u{202e}b");
    let (url, locks) = (server.url(), manager(&server.url()).await);
    let _guard = hold(&locks, key).await;
    for arguments in [&["exec", key, "-w", "0", "--", "true"][..], &["ls"], &["show", key]] {
        for format in [&[][..], &["--json"]] {
            let output = cache_lock(&url, &[format, arguments].concat());
            let text = output.stdout + &output.stderr;
            assert!(
                text.contains("202e") && !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
                "{text:?}"
            );
        }
    }
    assert_eq!(json(&url, &["ls"]).1[0]["key"], key);
}

#[test]
fn usage_errors_are_json_too() {
    for arguments in [
        &["--json", "show"][..],
        &["exec", "--json", "-w", "5M", "job", "true"],
        &["list", "--json"],
    ] {
        let output = cache_lock("redis://127.0.0.1:1", arguments);
        let error: Value = serde_json::from_str(&output.stderr).expect(&output.stderr);
        assert!(
            error["error"].is_string() && error["exit_code"] == 64 && output.code == Some(64),
            "{output:?}"
        );
    }
}

#[test]
fn wait_takes_bare_seconds_as_flock_does() {
    let server = RedisServer::start();
    server.cli(&["SET", "job", "another holder", "EX", "3600"]);

    for (seconds, code) in [
        (".007", 75),
        ("1.", 75),
        ("0.3333333333333333", 75),
        ("nan", 64),
        ("inf", 64),
        ("-1", 64),
        ("1e400", 64),
    ] {
        let wait = format!("--wait={seconds}");
        let output = cache_lock(&server.url(), &["exec", &wait, "job", "--", "true"]);
        assert_eq!(output.code, Some(code), "{seconds}: {output:?}");
    }
}

#[test]
fn slow_commands_are_found_whatever_follows_their_arguments() {
    let server = RedisServer::start();
    for rest in ["", ", 'address', 'name', 7"] {
        let script =
            format!("return {{{{1, tonumber(redis.call('TIME')[1]), 500000, {{'keys'}}{rest}}}}}");
        let front = Proxy::with_rule(server.port(), move |words, _| match words.first() {
            Some(name) if name == "SLOWLOG" => {
                Verdict::Instead(vec!["EVAL".to_owned(), script.clone(), "0".to_owned()])
            }
            _ => Verdict::Pass,
        });
        let report = cache_lock(&server.url_through(front.port()), &["doctor"]).stdout;
        assert!(report.contains("KEYS took 500 ms"), "{report}");
    }
}

#[test]
fn lock_needs_the_replicas_that_the_option_names() {
    let server = RedisServer::start();
    let output = cache_lock(&server.url(), &["exec", "job", "-n", "--replicas", "1", "--", "true"]);
    assert_eq!(output.code, Some(69), "{output:?}");
}

#[cfg(feature = "tls")]
#[test]
fn tls_options_are_those_of_redis_cli() {
    let server = RedisServer::builder().tls().config("tls-auth-clients", "yes").start();
    let file = |name: &str| server.ca_certificate().with_file_name(name).display().to_string();
    let (root, cert, key) = (file("ca.crt"), file("server.crt"), file("server.key"));
    let client = ["--cert", &cert, "--key", &key];
    for (options, code) in [
        (&["--cacert", &root][..], 0),
        (&["--cacert", &root, "--sni", "localhost"], 0),
        (&["--insecure"], 0),
        (&["--cacert", &root, "--sni", "other.example"], 64),
        (&["--cacert", "/no/such/file"], 64),
        (&[], 64),
    ] {
        let output = cache_lock(
            &server.tls_url(),
            &[&["exec", "job"], &client[..], options, &["--", "true"]].concat(),
        );
        assert_eq!(output.code, Some(code), "{options:?}: {output:?}");
    }
    assert_ne!(cache_lock(&server.tls_url(), &["ls", "--cacert", &root]).code, Some(0));
    assert!(cache_lock(&server.tls_url(), &["ls", "--cert", &cert]).stderr.contains("--key"));
    assert!(cache_lock(&server.url(), &["ls", "--cacert", &root]).stderr.contains("rediss://"));
}

#[test]
fn usage_errors_show_no_password() {
    for (url, last) in [
        ("redis://127.0.0.1:1,password=hunter2", "*"),
        ("password=hunter2,127.0.0.1:1", "*"),
        ("redis://127.0.0.1:1", "--wrong=redis://:hunter2@127.0.0.1:1"),
    ] {
        let output = cache_lock(url, &["ls", "*", last][..if last == "*" { 2 } else { 3 }]);
        assert!(!output.stderr.is_empty() && !output.stderr.contains("hunter2"), "{output:?}");
    }
    let output = cache_lock("redis://127.0.0.1:1", &["redis://:hunter2@127.0.0.1:1", "ls"]);
    assert!(!output.stderr.contains("hunter2"), "{output:?}");
}
