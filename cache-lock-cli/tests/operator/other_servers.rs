//! Dragonfly, ElastiCache Serverless and sharding proxies, each imitated by a proxy in front of
//! Redis.

use test_support::{Proxy, RedisServer, Running, Verdict};

use crate::{cache_lock, hold, json, manager};

/// Sends a script with the records of several locks to a shard that has none of them.
fn sharding_proxy(server: &RedisServer) -> Proxy {
    Proxy::with_rule(server.port(), |command, _| match command {
        [name, script, keys, ..]
            if name == "EVAL" && keys.parse().is_ok_and(|keys: u32| keys > 3) =>
        {
            let mut routed = command.to_vec();
            routed[1] = format!("redis.call('SELECT', 1)\n{script}");
            Verdict::Instead(routed)
        }
        _ => Verdict::Pass,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_listed_and_counted_on_each_server() {
    let (server, node) = (RedisServer::start(), RedisServer::cluster_of_one());
    let mut guards = Vec::new();
    for server in [&server, &node] {
        let locks = manager(&server.url_through(server.port())).await;
        guards.extend([hold(&locks, "room:1").await, hold(&locks, "room:2").await]);
    }
    let mut counts = Vec::new();
    for (name, front, query) in [
        ("Dragonfly", Proxy::dragonfly(&server), ""),
        ("ElastiCache Serverless", Proxy::elasticache_serverless(&node), ""),
        ("ERR CROSSSLOT", Proxy::checking_slots(&server), ""),
        ("a sharding proxy", sharding_proxy(&server), "?sharded=true"),
    ] {
        let url = format!("redis://127.0.0.1:{}{query}", front.port());
        let (code, locks) = json(&url, &["ls"]);
        let (shown, _) = json(&url, &["show", "room:1"]);
        let counted = json(&url, &["doctor"]).1[0]["figures"]["held_locks"].as_u64();
        counts.push((name, (code, locks.len(), shown, counted)));
    }
    let expected = (Some(0), 2, Some(0), Some(2));
    assert!(counts.iter().all(|(_, found)| *found == expected), "{counts:?}");
}

#[test]
fn exec_suggests_no_token_where_scripts_lack_time() {
    let node = RedisServer::cluster_of_one();
    let serverless = Proxy::elasticache_serverless(&node);
    let url = node.url_through(serverless.port());
    let refused = cache_lock(&url, &["exec", "job", "--", "echo", "ran"]);
    assert_eq!((refused.code, &*refused.stdout), (Some(69), ""), "{refused:?}");
    assert!(
        refused.stderr.contains("TIME") && refused.stderr.contains("--no-token"),
        "{refused:?}"
    );

    // The variable is that of an enclosing `exec`, and belongs to another lock.
    let program = env!("CARGO_BIN_EXE_cache-lock");
    let exec = format!("{program} --redis {url} exec job --no-token");
    let script = format!("echo $CACHE_LOCK_KEY ${{CACHE_LOCK_TOKEN-unset}}; {exec} -n -- true");
    let line = format!("CACHE_LOCK_TOKEN=7 {exec} -- sh -c '{script}'");
    let output = Running::start("sh", &["-c", &line]).finish();
    assert_eq!((output.code, output.stdout.trim()), (Some(75), "job unset"), "{output:?}");
    assert_eq!(node.cli(&["DBSIZE"]), "0", "the lock is released, and has no fence");
}

#[test]
fn exec_suggests_no_token_for_no_other_refusal() {
    let server = RedisServer::builder().user("app", "word", "~room:* +@all").start();
    let refused = cache_lock(&server.url_of_user("app"), &["exec", "job", "--", "true"]);
    assert!(refused.code == Some(69) && !refused.stderr.contains("--no-token"), "{refused:?}");
}
