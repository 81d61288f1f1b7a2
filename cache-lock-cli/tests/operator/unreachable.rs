//! What the commands report if they cannot reach a node, or cannot read its keys.

use serde_json::Value;
use test_support::{Cluster, Data, Output, Proxy, RedisBuilder, RedisServer, wait_until};

use crate::{cache_lock, hold, json, manager};

fn never_failing_over() -> RedisBuilder {
    RedisServer::builder().config("cluster-node-timeout", "600000")
}

fn url_of(node: &RedisServer) -> String {
    node.url_through(node.port())
}

/// Has a node announce the port of a proxy that refuses connections, and waits until `observer` has
/// learned it.
pub(crate) fn announce_dead_end(node: &RedisServer, observer: &RedisServer) -> Proxy {
    let dead_end = Proxy::start(node.port());
    dead_end.refuse();
    let port = dead_end.port().to_string();
    node.cli(&["CONFIG", "SET", "cluster-announce-port", &port]);
    let is_announced = || observer.cli(&["CLUSTER", "SLOTS"]).lines().any(|line| line == port);
    // Redis 6.2 updates its own entry of the slot map only when it starts.
    if node.port() == observer.port() && !is_announced() {
        node.cli(&["CONFIG", "REWRITE"]);
        node.restart(Data::Keep);
        wait_until("the node is ready", || {
            node.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
        });
    }
    wait_until("it is announced", is_announced);
    dead_end
}

/// The exit code of `doctor`, and the problem and fact of each error.
fn diagnose(url: &str) -> (Option<i32>, Vec<String>) {
    let (code, report) = json(url, &["doctor"]);
    let findings = report[0]["findings"].as_array().expect("a list").iter();
    let errors = findings.filter(|finding| finding["severity"] == "error");
    (code, errors.map(|error| format!("{} {}", error["problem"], error["fact"])).collect())
}

#[track_caller]
fn assert_doctor_fails(url: &str, naming: &str) {
    let (code, errors) = diagnose(url);
    let is_meant = |error: &String| error.contains("unreachable-primary") && error.contains(naming);
    assert!(code == Some(1) && errors.iter().any(is_meant), "{naming}: {code:?} {errors:#?}");
}

/// Checks that `ls` fails, as text and as JSON. Returns its errors.
#[track_caller]
fn failure_of_ls(url: &str) -> String {
    let text = cache_lock(url, &["ls"]);
    assert!(text.code == Some(69) && !text.stderr.contains("no lock is held"), "{text:?}");
    let Output { code, stderr, .. } = cache_lock(url, &["ls", "--json"]);
    let is_error =
        |line| serde_json::from_str(line).is_ok_and(|line: Value| line["exit_code"] == 69);
    let errors = Vec::from_iter(stderr.lines().filter(|line| !line.starts_with(r#"{"warning":"#)));
    assert!(code == Some(69) && !errors.is_empty() && errors.into_iter().all(is_error), "{stderr}");
    text.stderr
}

#[test]
fn doctor_fails_if_announced_addresses_are_unreachable() {
    let cluster = Cluster::with(3, 0, || {
        RedisServer::builder().user("blind", "word", "~* &* +@all -cluster")
    });
    let first = &cluster.nodes()[0];
    let dead_ends: Vec<_> =
        cluster.nodes().iter().map(|node| announce_dead_end(node, first)).collect();
    for dead_end in &dead_ends {
        assert_doctor_fails(&cluster.url(), &format!(":{}", dead_end.port()));
    }
    // Without the slot map, only redirects lead there.
    assert_doctor_fails(&first.url_of_user("blind"), "unreachable");
}

#[test]
fn nodes_without_an_address_fail_doctor_and_ls() {
    let cluster = Cluster::start();
    let first = &cluster.nodes()[0];
    if first.command(&["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"]).is_err() {
        return test_support::leave_out("Redis 6.2 announces no host names");
    }
    for own_name in ["", "localhost"] {
        first.cli(&["CONFIG", "SET", "cluster-announce-hostname", own_name]);
        assert_doctor_fails(&cluster.url(), "cluster-announce-hostname");
        assert!(failure_of_ls(&cluster.url()).contains("cluster-announce-hostname"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_of_one_shard_leads_to_its_primary() {
    let cluster = Cluster::with(1, 1, never_failing_over);
    let [primary, replica] = cluster.nodes() else { panic!("there are two") };
    let _guard = hold(&manager(&cluster.url()).await, "room:1").await;
    let url = url_of(replica);
    for url in [url.replace("redis:", "redis-cluster:"), format!("{url}?protocol=resp2"), url] {
        let extensions = primary.calls("pexpire");
        assert_eq!(diagnose(&url), (Some(0), vec![]), "{url}");
        assert!(primary.calls("pexpire") > extensions, "the test lock was tried");
        assert_eq!(json(&url, &["ls"]).1.len(), 1);
    }
    assert_eq!(replica.calls("scan"), 0, "a replica may lack recent locks");
    primary.kill();
    assert_doctor_fails(&url_of(replica), &format!(":{}", primary.port()));
    failure_of_ls(&url_of(replica));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_shard_is_reached_through_its_tunnel() {
    let node = RedisServer::cluster_of_one();
    let (_dead_end, tunnel) = (announce_dead_end(&node, &node), Proxy::start(node.port()));
    let url = node.url_through(tunnel.port());
    let _guard = hold(&manager(&url).await, "room:1").await;
    for url in [url.replace("redis:", "redis-cluster:"), url] {
        assert_eq!(diagnose(&url), (Some(0), vec![]), "{url}");
        assert_eq!(json(&url, &["ls"]).1.len(), 1);
        assert_eq!(cache_lock(&url, &["show", "room:1"]).code, Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ls_reports_that_the_cluster_is_down() {
    let cluster =
        Cluster::with(3, 0, || RedisServer::builder().config("cluster-node-timeout", "1000"));
    let ([first, _, last], keys) = (cluster.nodes(), cluster.key_on_each_primary("room")) else {
        panic!("there are three")
    };
    let _guard = hold(&manager(&cluster.url()).await, &keys[0]).await;
    last.kill();
    wait_until("it is down", || first.cli(&["CLUSTER", "INFO"]).contains("cluster_state:fail"));
    let errors = failure_of_ls(&cluster.url());
    assert!(errors.contains("cluster is down") && !errors.contains("user"), "{errors}");
    for node in [first, last] {
        assert!(errors.contains(&format!(":{})", node.port())), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ls_fails_if_the_user_may_not_look() {
    let node = RedisServer::cluster_of_one();
    let _guard = hold(&manager(&url_of(&node)).await, "room:1").await;
    let url = format!("redis://app:word@127.0.0.1:{}", node.port());
    for (rule, reason) in [
        ("-cluster", "+cluster|slots"),
        ("-scan", "does not allow"),
        ("-getrange", "may not read"),
        ("-get", "does not allow"),
    ] {
        node.cli(&["ACL", "SETUSER", "app", "reset", "on", ">word", "~*", "+@all", rule]);
        let errors = failure_of_ls(&url);
        assert!(errors.contains(reason), "{rule}: {errors}");
    }
    node.cli(&["ACL", "SETUSER", "app", "reset", "on", ">word", "~other:*", "+@all"]);
    let Output { code, stderr, .. } = cache_lock(&url, &["ls"]);
    assert!(
        code == Some(0) && stderr.contains("may not read") && !stderr.contains("no lock is held"),
        "{stderr}"
    );
}

/// The dead node has slot 0, to which commands without a key go.
#[tokio::test(flavor = "multi_thread")]
async fn dead_primary_is_named_and_affects_only_its_own_keys() {
    let cluster = Cluster::with(3, 0, never_failing_over);
    let ([first, second, last], keys) = (cluster.nodes(), cluster.key_on_each_primary("room"))
    else {
        panic!("there are three")
    };
    let url = url_of(second);
    let _guard = hold(&manager(&url).await, &keys[1]).await;
    for (dead, key) in [(first, &keys[0]), (last, &keys[2])] {
        dead.kill();
        for arguments in [
            &["show", key][..],
            &["release", key, "--force", "--yes"],
            &["exec", key, "-n", "--", "true"],
        ] {
            let output = cache_lock(&url, arguments);
            let names_node = output.stderr.contains(&format!("127.0.0.1:{})", dead.port()));
            assert!(output.code == Some(69) && names_node, "{arguments:?} {output:?}");
        }
    }
    for arguments in [&["show", &keys[1]][..], &["release", &keys[1], "--force", "--yes"]] {
        let output = cache_lock(&url, arguments);
        assert_eq!(output.code, Some(0), "{output:?}");
    }
}
