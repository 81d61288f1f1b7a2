//! Input that is accepted although it is probably a mistake.

use test_support::RedisServer;

use crate::{cache_lock, json};

#[test]
fn suspicious_input_is_printed_and_fails_doctor() {
    let server = RedisServer::start();
    let url = server.url();
    for (url, namespace, cause) in [
        (format!("{url}?node=b&node=c"), "", "`redis-quorum://`"),
        (format!("{url}?namespace=shop"), "", "`--namespace`"),
        (url.clone(), "\"shop\"", "quotes"),
        (url.clone(), "$ENV:locks", "not expanded"),
        (url, ":locks", "empty variable"),
    ] {
        let run = cache_lock(&url, &["--namespace", namespace, "exec", "-n", "job", "--", "true"]);
        assert!(run.code == Some(0) && run.stderr.contains(cause), "{url} {namespace}: {run:?}");
        let (code, report) = json(&url, &["--namespace", namespace, "doctor"]);
        let findings = report[0]["findings"].as_array().expect("a report has findings");
        let is_reported = findings.iter().any(|finding| {
            finding["problem"] == "input" && finding["fact"].to_string().contains(cause)
        });
        assert!(code == Some(1) && is_reported, "{url} {namespace}: {report:?}");
    }
    assert_eq!(
        server.cli(&["KEYS", "\"shop\":*"]).lines().count(),
        1,
        "the name keeps its meaning"
    );
}

#[test]
fn nested_command_warns_if_it_leaves_the_namespace() {
    let server = RedisServer::start();
    let url = server.url();
    let nested = |inner: &[&str]| {
        let outer = [
            "exec",
            "--namespace",
            "shop",
            "job",
            "--",
            env!("CARGO_BIN_EXE_cache-lock"),
            "--redis",
            &url,
        ];
        let run = cache_lock(&url, &[&outer, inner, &["exec", "-n", "job", "--", "true"]].concat());
        (run.code, run.stderr)
    };
    let (code, warning) = nested(&[]);
    assert!(code == Some(0) && warning.contains("`--namespace shop`"), "{warning}");
    assert_eq!(nested(&["--namespace", "shop"]), (Some(75), String::new()));
    assert_eq!(nested(&["--namespace", ""]), (Some(0), String::new()));
}

#[test]
fn refused_name_is_shown() {
    let url = RedisServer::start().url();
    let namespace = cache_lock(&url, &["--namespace", "shop\r", "ls"]).stderr;
    assert!(namespace.contains(r#""shop\r""#) && namespace.contains("line break"), "{namespace}");
    let label = cache_lock(&url, &["exec", "--label", "pod\u{a0}7", "job", "--", "true"]).stderr;
    assert!(label.contains(r#""pod\u{a0}7""#) && !label.contains("line break"), "{label}");
}
