//! Follows each remedy that is a setting, as `doctor` prints it, on servers with data.

use serde_json::Value;
use test_support::{
    Cluster, Data, RedisBuilder, RedisServer, ReplicatedRedis, leave_out, wait_until,
};

use super::{RULES, denied, problems, sound, with_fences};
use crate::{LONG, unreachable::announce_dead_end};

const FILL: &str = "for i = 1, 1000 do redis.call('SET', '{data}:' .. i, i) end";

fn fill(server: &RedisServer) {
    server.cli(&["EVAL", FILL, "1", "{data}"]);
    server.cli(&["SAVE"]);
}

fn stored(server: &RedisServer) -> usize {
    server.cli(&["KEYS", "{data}:*"]).matches("{data}").count()
}

/// The server gets no chance to save.
fn crash_and_restart(server: &RedisServer) {
    server.kill();
    server.restart(Data::Keep);
}

fn findings(url: &str) -> Vec<Value> {
    let (_, _, report) = problems(url);
    report["findings"].as_array().expect("a list").clone()
}

fn finding(url: &str, problem: &str) -> Option<Value> {
    findings(url).into_iter().find(|finding| finding["problem"] == problem)
}

fn in_backticks(text: &Value) -> Vec<&str> {
    text.as_str().expect("a text").split('`').skip(1).step_by(2).collect()
}

/// Executes the commands of the remedy in their order, and waits for the fields that it names.
fn follow(finding: &Value, server: &RedisServer) {
    let rules = in_backticks(&finding["fact"]).first().copied().unwrap_or_default();

    for step in in_backticks(&finding["advice"]) {
        if step.starts_with("aof_") {
            wait_until(step, || server.cli(&["INFO", "persistence"]).contains(step));
            continue;
        }

        let command = step
            .replace("<user>", "app")
            .replace("<rules>", rules)
            .replace("<bytes>", "200mb")
            .replace("<number>", "100");
        if command.starts_with(char::is_uppercase) {
            server.cli(&Vec::from_iter(command.split(' ')));
        }
    }
}

/// Checks that the problem is gone, that no other has taken its place, and that locks exclude.
#[track_caller]
fn assert_cured(url: &str, problem: &str) {
    for left in findings(url) {
        assert!(left["problem"] != problem && left["severity"] == "hint", "{left:#}");
    }

    let connect = || cache_lock::LockManager::builder().connect_lazy(url).expect("a valid URL");
    let guard = connect().blocking().acquire("room:7", &LONG).expect("it is free");
    assert!(connect().blocking().try_lock("room:7").expect("the server replies").is_none());
    guard.release().expect("the server replies");
}

fn cure(problem: &str, server: &RedisServer, url: &str) {
    fill(server);
    follow(&finding(url, problem).expect(problem), server);

    // The remedy says that this count stays until a restart.
    if problem != "rejected" {
        assert_cured(url, problem);
    }

    crash_and_restart(server);
    assert_eq!(stored(server), 1000, "{problem}");
    assert_cured(url, problem);
}

fn with_user_who_lacks(lacking: &[&str]) -> RedisBuilder {
    let rules: Vec<_> = RULES.split_whitespace().filter(|rule| !lacking.contains(rule)).collect();
    sound().user("app", "word", &rules.join(" "))
}

#[test]
fn settings_are_cured() {
    for (problem, builder) in [
        ("persistence", sound().config("appendonly", "no")),
        ("fsync", sound().config("appendfsync", "no")),
        ("fsync-rewrite", sound().config("no-appendfsync-on-rewrite", "yes")),
        ("fsync-delay", sound().config("appendfsync", "everysec")),
        ("busy-reply", sound().config("lua-time-limit", "0")),
        ("eviction", sound().config("maxmemory-policy", "volatile-lru")),
        (
            "no-maxmemory",
            sound().config("maxmemory", "0").config("maxmemory-policy", "volatile-lru"),
        ),
    ] {
        let server = builder.start();
        cure(problem, &server, &server.url());
    }
}

#[test]
fn rights_are_cured() {
    for (problem, lacking) in [
        ("rights", &["+del", "+time"][..]),
        ("polling", &["&cl2:*", "+subscribe", "+zadd"]),
        ("unknown-eviction", &["+info"]),
        ("subscriber-count", &["+pubsub|numsub"]),
        ("fleet-rights", &["+hset", "+hmget"]),
    ] {
        let server = with_user_who_lacks(lacking).start();
        cure(problem, &server, &server.url_of_user("app"));
    }
}

#[test]
fn full_memory_is_cured() {
    let server = sound().start();
    server.cli(&["SETRANGE", "page", "95000000", "x"]);

    cure("memory-full", &server, &server.url());
}

#[test]
fn fences_are_reported_from_a_quarter_of_the_memory_and_cured() {
    assert_eq!(finding(&with_fences(18_000).url(), "fences"), None);

    let server = with_fences(22_000);
    cure("fences", &server, &server.url());
}

#[test]
fn connection_limit_is_cured() {
    for problem in ["connections", "rejected"] {
        let server = sound().config("maxclients", "60").start();
        let clients = if problem == "rejected" { 61 } else { 54 };

        let mut sessions: Vec<_> = (0..clients).map(|_| server.session()).collect();
        for session in &mut sessions {
            drop(session.command(&["PING"]));
        }
        sessions.truncate(54);
        wait_until("there is room", || matches!(server.try_command(&["PING"]), Ok(Ok(_))));

        cure(problem, &server, &server.url());
    }
}

#[test]
fn remedies_outlast_a_failover() {
    let group = ReplicatedRedis::with(|| {
        with_user_who_lacks(&["+zadd", "+hset", "+pubsub|numsub"])
            .config("appendonly", "no")
            .config("maxmemory-policy", "allkeys-lru")
            .config("lua-time-limit", "0")
    });
    let url = group.url().replacen("://", "://app:word@", 1);
    let [primary, replicas @ ..] = group.servers() else { panic!("there are three") };
    fill(primary);

    let found = findings(&url);
    assert_eq!(found.len(), 7, "{found:#?}");
    for finding in &found {
        for server in group.servers() {
            follow(finding, server);
        }
    }
    assert_cured(&url, "min-replicas");

    for replica in replicas {
        replica.wait_until_caught_up(primary);
    }
    primary.kill();
    group.wait_until_moved(primary.port());
    wait_until("the new primary accepts writes", || {
        matches!(group.primary().try_command(&["SET", "probe", "1"]), Ok(Ok(_)))
    });
    assert_eq!(stored(group.primary()), 1000);

    let left = problems(&url).1;
    assert!(!left.contains(&"cannot-lock".to_owned()), "{left:?}");
    assert!(found.iter().all(|old| left.iter().all(|name| old["problem"] != *name)), "{left:?}");
}

#[test]
fn announced_address_is_cured() {
    let cluster = Cluster::with(2, 0, sound);
    let [seed, node] = cluster.nodes() else { panic!("there are two") };
    let _dead_end = announce_dead_end(node, seed);

    let found = finding(&cluster.url(), "unreachable-primary").expect("the node is unreachable");
    let port = node.port().to_string();
    for (setting, value) in in_backticks(&found["advice"]).into_iter().zip(["127.0.0.1", &port]) {
        node.cli(&["CONFIG", "SET", setting, value]);
    }

    wait_until("it is announced", || {
        seed.cli(&["CLUSTER", "SLOTS"]).lines().any(|line| line == port)
    });
    assert_cured(&cluster.url(), "unreachable-primary");
}

#[test]
fn rights_of_the_sentinels_are_cured() {
    let group = ReplicatedRedis::with(|| sound().config("min-replicas-to-write", "1"));
    let sentinel = &group.sentinels()[0];
    let primary = group.primary();
    let url = sentinel.sentinel_url(&primary.url_through(primary.port())) + denied::SENTINEL_USER;
    denied::set_user(sentinel, "+sentinel|master +sentinel|get-master-addr-by-name");

    let found = finding(&url, "unconfirmed-sentinels").expect("the URL names only one");
    sentinel.cli(&["ACL", "SETUSER", "app", in_backticks(&found["advice"])[0]]);

    assert_cured(&url, "unconfirmed-sentinels");
}

#[test]
fn denied_database_is_cured() {
    let server = with_user_who_lacks(&[]).start();
    let url = server.url_of_user("app");
    if server.command(&["ACL", "SETUSER", "app", "db=1"]).is_err() {
        return leave_out("only Valkey 9.1 has ACL rules for databases");
    }

    assert_eq!(finding(&url, "rights"), None);
    let found = finding(&url, "cannot-lock").expect("the database is denied");
    let rule = in_backticks(&found["fact"])[1];

    server.cli(&["ACL", "SETUSER", "app", rule]);
    assert_cured(&url, "cannot-lock");
}
