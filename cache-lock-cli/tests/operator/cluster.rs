use std::assert_matches;

use test_support::{Cluster, RedisServer, wait_until};

use crate::{cache_lock, hold, json, manager};

#[tokio::test(flavor = "multi_thread")]
async fn commands_cover_all_primaries_also_while_a_slot_migrates() {
    let cluster = Cluster::start();
    let (url, locks) = (cluster.url(), manager(&cluster.url()).await);
    let keys = cluster.key_on_each_primary("room");
    let mut guards = Vec::new();
    for key in &keys {
        guards.push(hold(&locks, key).await);
    }
    let listed =
        || json(&url, &["ls"]).1.iter().map(|lock| lock["key"].clone()).collect::<Vec<_>>();
    let mut sorted = keys.clone();
    sorted.sort();
    assert_eq!(listed(), sorted);

    let migration = cluster.open_migration(cluster.slot(&keys[1]));
    cluster.move_key(&migration, &keys[1]);
    assert_eq!(listed(), sorted);
    assert_eq!(cache_lock(&url, &["show", &keys[1]]).code, Some(0));
    cluster.finish(migration);

    for key in &keys {
        let code = |arguments: &[&str]| cache_lock(&url, arguments).code;
        assert_eq!(code(&["show", key]), Some(0));
        assert_eq!(code(&["exec", key, "-n", "--", "true"]), Some(75));
        assert_eq!(code(&["release", key, "--force", "--yes"]), Some(0));
        assert_eq!(code(&["exec", key, "-n", "--", "true"]), Some(0));
    }
}

#[test]
fn doctor_checks_each_node() {
    let cluster = Cluster::with(3, 1, || RedisServer::builder().user("app", "word", "~* &* +@all"));
    let [first, second, _, replica, ..] = cluster.nodes() else { panic!("there are six") };
    // A replica is listed once it has replicated something.
    for (primary, key) in cluster.primaries().into_iter().zip(cluster.key_on_each_primary("data")) {
        primary.cli(&["SET", &key, "1"]);
    }
    let is_listed = |node: &RedisServer| {
        first.cli(&["CLUSTER", "SLOTS"]).contains(&node.cli(&["CLUSTER", "MYID"]))
    };
    wait_until("all nodes are listed", || cluster.nodes().iter().all(is_listed));
    second.cli(&["ACL", "SETUSER", "app", "-del"]);
    replica.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
    replica.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    let (code, report) = json(&first.url_of_user("app"), &["doctor"]);
    let findings = report[0]["findings"].as_array().expect("a list");
    let errors: Vec<_> = findings.iter().filter(|finding| finding["severity"] == "error").collect();
    assert_eq!((code, errors.len()), (Some(1), 2), "{findings:#?}");
    for (error, problem, node) in [(errors[0], "rights", second), (errors[1], "eviction", replica)]
    {
        assert_eq!(error["problem"], problem);
        assert!(error["fact"].to_string().contains(&format!(":{}: ", node.port())), "{error}");
    }
    assert_eq!(report[0]["nodes"].as_object().map(|nodes| nodes.len()), Some(6));

    for node in cluster.nodes() {
        node.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
        node.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    }
    let text = cache_lock(&first.url(), &["doctor"]).stdout;
    let lines: Vec<_> = text.lines().filter(|line| line.ends_with("[eviction]")).collect();
    assert_matches!(lines[..], [only] if only.matches("redis://").count() == 6, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_nodes_are_named() {
    let cluster =
        Cluster::with(3, 1, || RedisServer::builder().config("cluster-node-timeout", "2000"));
    let (url, keys) = (cluster.url(), cluster.key_on_each_primary("room"));
    let _guard = hold(&manager(&url).await, &keys[0]).await;
    let [first, _, primary, .., replica] = cluster.nodes() else { panic!("there are six") };
    replica.kill();
    wait_until("it has failed", || first.cli(&["CLUSTER", "NODES"]).contains(",fail "));
    let report = cache_lock(&url, &["doctor"]).stdout;
    assert!(report.contains(&format!("have failed: 127.0.0.1:{}", replica.port())), "{report}");

    cluster.nodes()[..2]
        .iter()
        .for_each(|node| drop(node.cli(&["CONFIG", "SET", "cluster-require-full-coverage", "no"])));
    primary.kill();
    let listed = cache_lock(&url, &["ls"]);
    assert!(listed.code == Some(69) && listed.stdout.contains(&keys[0]), "{listed:?}");
    assert!(listed.stderr.matches(&format!(":{})", primary.port())).count() == 1, "{listed:?}");
}
