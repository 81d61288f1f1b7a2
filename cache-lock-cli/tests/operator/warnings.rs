//! Input that is accepted although it is probably a mistake.

use test_support::{RedisServer, Running};

use crate::{cache_lock, json};

#[test]
fn suspicious_input_is_printed_and_fails_doctor() {
    let server = RedisServer::start();
    let url = server.url();
    for (url, namespace, cause) in [
        (format!("{url}?pool=8"), "", "unknown URL parameters"),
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
fn nested_exec_must_name_its_namespace() {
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
    let (code, error) = nested(&[]);
    assert_eq!(code, Some(64), "{error}");
    assert!(
        error.contains("`--namespace 'shop'`") && error.contains("`--namespace ''`"),
        "{error}"
    );
    assert_eq!(nested(&["--namespace", "shop"]), (Some(75), String::new()));
    assert_eq!(nested(&["--namespace", ""]), (Some(0), String::new()));
}

#[test]
fn nested_exec_may_name_the_namespace_of_its_environment() {
    let server = RedisServer::start();
    let url = format!("REDIS_URL={}", server.url());
    let program = env!("CARGO_BIN_EXE_cache-lock");
    let nested = |outer: &str, inner: &[&str]| {
        let start = [&url, "CACHE_LOCK_NAMESPACE=base", program, "exec", outer, "a", "--", program];
        Running::start("env", &[&start, inner].concat()).finish()
    };

    let exec = ["exec", "b", "--", "true"];
    assert_eq!(nested("--namespace=shop", &exec).code, Some(64));
    assert_eq!(nested("--namespace=base", &exec).code, Some(0));
    for inner in [
        ["--namespace=base", "exec", "b", "--", "true"],
        ["exec", "--namespace=base", "b", "--", "true"],
    ] {
        assert_eq!(nested("--namespace=shop", &inner).code, Some(0));
    }

    let listed = nested("--namespace=shop", &["ls"]);
    assert!(listed.code == Some(0) && listed.stderr.contains("`--namespace 'shop'`"), "{listed:?}");
}

#[test]
fn only_exec_refuses_a_server_that_evicts_held_locks() {
    let limited = RedisServer::builder().config("maxmemory", "100mb");
    let server = limited.config("maxmemory-policy", "allkeys-lfu").start();
    let url = server.url();

    let refused = cache_lock(&url, &["exec", "job", "-w", "1m", "--", "echo", "ran"]);
    assert_eq!((refused.code, &*refused.stdout), (Some(64), ""));
    assert!(refused.stderr.contains("--allow-eviction"), "{refused:?}");

    let exec = ["exec", "job", "--allow-eviction", "--", "true"];
    assert_eq!(cache_lock(&url, &exec).code, Some(0));
    let allowing = format!("{url}?allow_eviction=true");
    let run = cache_lock(&allowing, &["exec", "job", "--", "true"]);
    assert_eq!((run.code, &*run.stderr), (Some(0), ""));

    for (arguments, code) in [
        (&["ls"][..], 0),
        (&["show", "job"], 1),
        (&["release", "job", "--force", "--yes"], 1),
        (&["doctor"], 1),
    ] {
        assert_eq!(cache_lock(&url, arguments).code, Some(code), "{arguments:?}");
    }
}

#[test]
fn refused_name_is_shown() {
    let url = RedisServer::start().url();
    let namespace = cache_lock(&url, &["--namespace", "shop\r", "ls"]).stderr;
    assert!(namespace.contains(r#""shop\r""#) && namespace.contains("line break"), "{namespace}");
    let label = cache_lock(&url, &["exec", "--label", "pod\u{a0}7", "job", "--", "true"]).stderr;
    assert!(label.contains(r#""pod\u{a0}7""#) && !label.contains("line break"), "{label}");
}

#[test]
fn only_exec_and_doctor_fail_for_a_user_who_cannot_read_the_policy() {
    let durable = RedisServer::builder().config("appendonly", "yes");
    let server = durable.user("app", "word", "~* &* +@all -@dangerous").start();
    let url = server.url_of_user("app");
    let allowing = format!("{url}?allow_eviction=true");

    let refused = cache_lock(&url, &["exec", "job", "--", "true"]);
    assert!(refused.code == Some(64) && refused.stderr.contains("`+info`"), "{refused:?}");
    assert_eq!(cache_lock(&url, &["doctor", "--strict"]).code, Some(1));

    for (url, arguments) in [
        (&url, &["exec", "--allow-eviction", "job", "--", "true"][..]),
        (&url, &["doctor", "--strict", "--allow-eviction"]),
        (&allowing, &["doctor", "--strict"]),
    ] {
        let output = cache_lock(url, arguments);
        assert_eq!((output.code, &*output.stderr), (Some(0), ""), "{arguments:?}: {output:?}");
    }

    for arguments in [&["ls"][..], &["show", "job"], &["release", "job", "--force", "--yes"]] {
        assert_eq!(cache_lock(&url, arguments).code, cache_lock(&server.url(), arguments).code);
    }
}

#[test]
fn doctor_accepts_a_managed_server_whose_eviction_is_allowed() {
    let limited = RedisServer::builder().config("maxmemory", "100mb");
    let evicting = limited.config("maxmemory-policy", "volatile-lru");
    let server = evicting.config("rename-command", "CONFIG OTHER").start();

    assert_eq!(cache_lock(&server.url(), &["doctor"]).code, Some(1));
    let allowed = cache_lock(&server.url(), &["doctor", "--allow-eviction"]);
    assert!(allowed.code == Some(0) && !allowed.stdout.contains("locks need"), "{allowed:?}");
}
