//! No check passes if its command is denied.

use std::{collections::BTreeSet, slice};

use test_support::{Cluster, RedisServer, ReplicatedRedis, quorum_url};

use super::sound;
use crate::{cache_lock, json};

pub(super) const SENTINEL_USER: &str = "&sentinelUsername=app&sentinelPassword=word";

const ALL_RIGHTS: &str = "~* &* +@all";

/// The manager sends these when it connects, and works without them. No check depends on them.
const OPTIONAL: [&str; 2] = ["client", "role"];

/// The handshake tries these, but a quorum has no waiting lists.
const UNUSED_BY_QUORUM: [&str; 3] = ["publish", "pubsub", "zrange"];

pub(super) fn set_user(server: &RedisServer, rules: &str) {
    let command = format!("ACL SETUSER app reset on >word {rules}");
    server.cli(&Vec::from_iter(command.split(' ')));
}

fn as_user(url: &str) -> String {
    url.replacen("://", "://app:word@", 1)
}

/// The names of the findings, and of what was not checked.
fn remarks(url: &str) -> BTreeSet<String> {
    // With few keys, the scan is partial, so that `doctor` also sends DBSIZE.
    let (code, reports) = json(url, &["doctor", "--keys", "1"]);
    let Some(report) = reports.first() else {
        assert_eq!(code, Some(69));
        return ["no connection".to_owned()].into();
    };

    let names = |list: &str, field: &'static str| {
        report[list].as_array().expect("a list").iter().map(move |item| item[field].to_string())
    };
    names("findings", "problem").chain(names("unseen", "what")).collect()
}

/// The commands that a server has executed, such as `get` or `config|get`.
fn executed(server: &RedisServer) -> Vec<String> {
    let statistics = server.cli(&["INFO", "commandstats"]);
    let lines =
        statistics.lines().filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(':'));

    lines.map(|(name, _)| name.to_owned()).collect()
}

/// Denies each command on the first server only.
fn deny_each_command(url: &str, servers: &[RedisServer]) {
    let url = as_user(url);
    for server in servers {
        set_user(server, ALL_RIGHTS);
    }

    // On a cluster, this hash tag belongs to the first node.
    let server = &servers[0];
    let fill = "for i = 1, 1000 do redis.call('SET', '{b}' .. i, 'value') end";
    server.cli(&["EVAL", fill, "1", "{b}"]);

    let unused = if url.contains("quorum") { &UNUSED_BY_QUORUM[..] } else { &[] };
    let usual = remarks(&url);
    let mut reported = Vec::new();
    let mut unreported = Vec::new();
    for command in executed(server) {
        set_user(server, &format!("{ALL_RIGHTS} -{command}"));
        server.cli(&["ACL", "LOG", "RESET"]);

        let is_reported = !remarks(&url).is_subset(&usual);
        let was_sent = server.cli(&["ACL", "LOG"]).contains("app");
        let is_optional = OPTIONAL.iter().chain(unused).any(|name| command.starts_with(name));
        if is_reported {
            reported.push(command);
        } else if was_sent && !is_optional {
            unreported.push(command);
        }
    }

    assert!(unreported.is_empty(), "{unreported:?}");
    assert!(reported.len() >= 12, "{reported:?}");
}

#[test]
fn on_one_server() {
    let server = sound().start();
    deny_each_command(&server.url(), slice::from_ref(&server));
}

#[test]
fn on_a_cluster() {
    let cluster = Cluster::with(3, 0, sound);
    deny_each_command(&cluster.url(), cluster.nodes());
}

#[test]
fn on_a_quorum() {
    let servers = [(); 3].map(|()| sound().start());
    deny_each_command(&quorum_url(servers.iter().map(RedisServer::port), "0"), &servers);
}

#[test]
fn behind_sentinels() {
    let servers = ReplicatedRedis::with(sound);
    deny_each_command(&servers.url(), servers.servers());
}

#[test]
fn on_the_sentinels() {
    let servers = ReplicatedRedis::with(sound);
    let url = servers.url() + SENTINEL_USER;
    let rules = [
        "+sentinel|master",
        "+sentinel|get-master-addr-by-name",
        "+sentinel|ckquorum",
        "+sentinel|replicas",
    ];

    let remarks_without = |denied: &str| {
        let allowed = Vec::from_iter(rules.into_iter().filter(|rule| *rule != denied));
        for sentinel in servers.sentinels() {
            set_user(sentinel, &allowed.join(" "));
        }
        remarks(&url)
    };

    let usual = remarks_without("");
    for rule in rules {
        assert!(!remarks_without(rule).is_subset(&usual), "{rule}");
    }
}

#[test]
fn denied_namespace_is_an_error() {
    let servers = [(); 3].map(|()| sound().user("app", "word", "~shop:* &* +@all").start());
    let quorum = quorum_url(servers.iter().map(RedisServer::port), "0");

    for url in [servers[0].url(), quorum] {
        let run = |namespace| cache_lock(&as_user(&url), &["doctor", "--namespace", namespace]);
        assert_eq!(run("shop").code, Some(0));

        let denied = run("shpo");
        assert!(denied.code == Some(1) && denied.stdout.contains("`~shpo:*`"), "{denied:?}");
    }
}

/// `exec` connects as a manager does.
#[test]
fn doctor_finds_an_unreadable_policy_where_a_manager_does() {
    let servers = [(); 3].map(|()| sound().start());
    let quorum = as_user(&quorum_url(servers.each_ref().map(RedisServer::port), "0"));
    let single = as_user(&servers[0].url());
    for server in &servers {
        set_user(server, ALL_RIGHTS);
    }

    for (url, rule, is_refused) in
        [(&quorum, "-info", true), (&single, "-info", true), (&single, "-info +info|memory", false)]
    {
        set_user(&servers[0], &format!("{ALL_RIGHTS} {rule}"));
        assert_eq!(remarks(url).contains("\"unknown-eviction\""), is_refused, "{url} {rule}");
        assert_eq!(json(url, &["exec", "job", "true"]).0 != Some(0), is_refused, "{url} {rule}");
    }
}
