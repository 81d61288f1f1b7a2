//! The commands on a quorum.

use test_support::{RedisServer, Running, quorum_url};

use crate::{cache_lock, hold, json, manager};

#[test]
fn exec_waits_for_fresh_servers_with_a_lease_that_fits() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "3s");
    let script = "echo holds $CACHE_LOCK_TOKEN; exec sleep 600";
    let holder = Running::start(
        env!("CARGO_BIN_EXE_cache-lock"),
        &["--redis", &url, "exec", "job", "--", "sh", "-c", script],
    );
    assert!(holder.wait_for_line("holds ").parse::<i64>().is_ok());
    assert_eq!(cache_lock(&url, &["exec", "job", "-n", "--", "true"]).code, Some(75));
    let long = cache_lock(&url, &["exec", "other", "--expire", "30s", "--", "true"]);
    assert!(long.code == Some(64) && long.stderr.contains("`restart_wait` of 3s"), "{long:?}");
    assert_eq!(cache_lock(&url, &["exec", "other", "--shared", "--", "true"]).code, Some(64));
    let shown =
        servers.iter().filter(|server| cache_lock(&server.url(), &["show", "job"]).code == Some(0));
    assert!(shown.count() >= 2);
    holder.process.signal("TERM");
    let ended = holder.finish();
    assert!(ended.code == Some(143) && ended.stderr.contains("has just started"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_listed_shown_and_released_through_the_quorum() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "0");
    servers[2].kill();
    let locks = manager(&url).await;
    let guard = hold(&locks, "job").await;
    servers[2].restart(test_support::Data::Lose);
    servers[2].cli(&["SET", "leftover", "cl0:host.1.0:0q", "EX", "3600"]);
    let (code, listed) = json(&url, &["ls"]);
    assert!(code == Some(0) && listed.len() == 1 && listed[0]["key"] == "job", "{listed:?}");
    let leftover = cache_lock(&url, &["show", "leftover"]);
    assert!(leftover.code == Some(1) && leftover.stderr.contains("on 1 of the 3"), "{leftover:?}");
    assert_eq!(json(&url, &["show", "job"]).1[0]["fence"], guard.token().as_i64());

    let release = ["release", "--force", "--yes", "job"];
    let refused = cache_lock(&servers[0].url(), &release);
    assert!(refused.code != Some(0) && refused.stderr.contains("the quorum's URL"), "{refused:?}");
    assert_eq!(cache_lock(&url, &release).code, Some(0));
    assert!(guard.extend(test_support::LONG_LEASE).await.is_err_and(|error| error.is_lost()));
    assert_eq!(cache_lock(&url, &["show", "job"]).code, Some(1));
    servers[..2].iter().for_each(RedisServer::kill);
    let unread = cache_lock(&url, &["ls"]);
    assert!(
        unread.code == Some(69) && unread.stderr.contains("can be read: redis://"),
        "{unread:?}"
    );
}

#[test]
fn lease_is_shown_for_as_long_as_a_majority_has_it() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "0");
    for (server, seconds) in servers.iter().zip(["7200", "600", "3600"]) {
        server.cli(&["SET", "job", "cl0:host.1.0:0q", "EX", seconds]);
    }

    for arguments in [&["ls"][..], &["show", "job"]] {
        let (_, locks) = json(&url, arguments);
        let remaining = locks[0]["lease"]["remaining_ms"].as_u64().expect("it is held");
        assert!((600_001..=3_600_000).contains(&remaining), "{locks:?}");
    }
}

#[test]
fn exec_runs_nothing_for_a_user_who_may_not_run_scripts() {
    let rights = "~* +@all -eval -evalsha";
    let servers = [(); 3].map(|()| RedisServer::builder().user("app", "word", rights).start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "0").replace("://", "://app:word@");
    let ended = cache_lock(&url, &["exec", "job", "--no-token", "--", "true"]);
    assert!(ended.code == Some(69) && !ended.stderr.contains("waiting"), "{ended:?}");
    assert!(servers.iter().all(|server| server.calls("set") == 0));
}

#[test]
fn unfenced_lock_is_refused_to_a_user_who_could_not_release_it() {
    let servers =
        [(); 3].map(|()| RedisServer::builder().user("app", "word", "~shop:job +@all").start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "0").replace("://", "://app:word@");
    let ended = cache_lock(
        &url,
        &["--namespace", "shop", "exec", "-w", "20s", "job", "--no-token", "--", "true"],
    );
    assert_eq!(ended.code, Some(69), "{ended:?}");
    assert!(servers.iter().all(|server| server.cli(&["DBSIZE"]) == "0"));
}

#[test]
fn doctor_reports_denied_keys_only_if_the_servers_differ() {
    let servers =
        [(); 3].map(|()| RedisServer::builder().user("app", "word", "~room:* +@all").start());
    let url = quorum_url(servers.iter().map(RedisServer::port), "0").replace("://", "://app:word@");
    let report = |prefix: &str| cache_lock(&url, &["doctor", "--prefix", prefix]).stdout;
    let limited = report("other");
    assert!(limited.contains("--prefix") && !limited.contains("cannot-lock"), "{limited}");
    assert!(!limited.contains("quorum-server"), "{limited}");

    servers[1].cli(&["ACL", "SETUSER", "app", "resetkeys"]);
    let uneven = report("room");
    assert!(uneven.contains("quorum-server") && uneven.contains("keys are denied on"), "{uneven}");
}

#[test]
fn doctor_checks_every_server() {
    let servers = [(); 3].map(|()| RedisServer::start());
    let problems = |restart_wait: &str| {
        let (code, report) =
            json(&quorum_url(servers.iter().map(RedisServer::port), restart_wait), &["doctor"]);
        let findings = report[0]["findings"].as_array().expect("a list").iter();
        let line =
            |finding: &serde_json::Value| format!("{} {}\n", finding["problem"], finding["fact"]);
        (code, findings.map(line).collect::<String>())
    };
    let (code, fresh) = problems("1h");
    assert!(
        code == Some(1)
            && fresh.matches("has just started").count() == 3
            && !fresh.contains("persistence"),
        "{fresh}"
    );

    servers[1].cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
    servers[1].cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    servers[2].kill();
    let (code, found) = problems("0");
    for (problem, server) in [("eviction", &servers[1]), ("quorum-server", &servers[2])] {
        assert!(
            found.contains(&format!("\"{problem}\" \"redis://127.0.0.1:{}", server.port())),
            "{found}"
        );
    }
    assert!(
        code == Some(1) && found.contains("restart-wait") && !found.contains("cannot-lock"),
        "{found}"
    );
    assert!(servers[..2].iter().all(|server| server.cli(&["DBSIZE"]) == "0"));

    servers[0].kill();
    let (code, found) = problems("0");
    assert!(
        code == Some(1) && found.contains("eviction") && found.contains("cannot-lock"),
        "{found}"
    );
}
