mod denied;
mod remedies;

use std::{any::Any, collections::BTreeSet, thread};

use serde_json::Value;
use test_support::{
    Cluster, Proxy, RedisBuilder, RedisServer, ReplicatedRedis, Running, Verdict, quorum_url,
    wait_until,
};

use crate::{cache_lock, json, unreachable::announce_dead_end};

/// The ACL rules of docs/redis/acl.md, plus those needed to inspect the server.
const RULES: &str = "~* resetchannels &cl2:* +eval +evalsha +set +get +del +pttl +pexpire +time \
                     +publish +subscribe +zadd +zscore +zrange +zrem +zcard +pubsub|numsub \
                     +hset +hmget +hgetall +info +config|get +slowlog +scan +getrange";

/// A server without problems.
fn sound() -> RedisBuilder {
    RedisServer::builder()
        .config("maxmemory", "100mb")
        .config("maxmemory-policy", "noeviction")
        .config("appendonly", "yes")
        .config("appendfsync", "always")
        // Any command may be slow on a busy machine.
        .config("slowlog-log-slower-than", "-1")
}

/// The servers of a case, and the URL that `doctor` checks.
struct Stage {
    url: String,
    /// Dropped at the end of the case.
    _running: Vec<Box<dyn Any>>,
}

impl From<RedisServer> for Stage {
    fn from(server: RedisServer) -> Self {
        Self { url: server.url(), _running: vec![Box::new(server)] }
    }
}

/// A sound server with one setting changed.
fn with(name: &str, value: &str) -> Stage {
    sound().config(name, value).start().into()
}

/// About 20,000 of these fences take a quarter of the server's memory.
fn with_fences(count: u32) -> RedisServer {
    let server = sound().config("maxmemory", "10mb").start();
    let fill = "for i = 1, ARGV[1] do \
                redis.call('SET', 'order:{order:' .. i .. '}:fence', '1796069148789921', 'EX', 86400) end";

    server.cli(&["EVAL", fill, "0", &count.to_string()]);
    server
}

/// A sound server, accessed by a user who lacks some of the rules.
fn without(rules: &str) -> Stage {
    let rules = rules.split(' ').fold(RULES.to_owned(), |rules, rule| rules.replace(rule, ""));
    let server = sound().user("app", "word", &rules).start();
    Stage { url: server.url_of_user("app"), _running: vec![Box::new(server)] }
}

/// A sound server whose reply to one command comes from a script.
fn replying(command: &'static str, script: &'static str) -> Stage {
    let server = sound().start();
    let front = Proxy::with_rule(server.port(), move |words, _| match words.first() {
        Some(name) if name == command => {
            Verdict::Instead(["EVAL", script, "0"].map(str::to_owned).into())
        }
        _ => Verdict::Pass,
    });
    Stage {
        url: server.url_through(front.port()),
        _running: vec![Box::new(front), Box::new(server)],
    }
}

/// A sound server after `harm` has changed it.
fn after(harm: impl FnOnce(&RedisServer)) -> Stage {
    let server = sound().start();
    harm(&server);
    server.into()
}

/// A quorum of two sound servers and this one.
fn in_quorum(mut third: Stage) -> Stage {
    let others = [sound().start(), sound().start()];
    let port =
        third.url.trim_end_matches('/').rsplit(':').next().and_then(|port| port.parse().ok());
    third.url = quorum_url(others.iter().map(RedisServer::port).chain(port), "0");
    third._running.push(Box::new(others));
    third
}

/// The problems that `doctor` must find, and the setup that causes them.
type Case = (&'static [&'static str], fn() -> Stage);

/// Each case causes its problems deliberately.
const CASES: [Case; 45] = [
    (&["eviction"], || {
        replying(
            "INFO",
            "return (redis.call('INFO'):gsub('maxmemory:', 'other:'):gsub('noeviction', 'volatile-lru'))",
        )
    }),
    (&["no-replica"], || {
        let servers = ReplicatedRedis::with(sound);
        servers.servers()[1..].iter().for_each(RedisServer::kill);
        wait_until("the replicas are gone", || {
            servers.servers()[0].cli(&["INFO", "replication"]).contains("connected_slaves:0")
        });
        Stage { url: servers.url(), _running: vec![Box::new(servers)] }
    }),
    (&["no-replica"], || {
        let never_promoted =
            || sound().config("min-replicas-to-write", "1").config("replica-priority", "0");
        let servers = ReplicatedRedis::with(never_promoted);

        for sentinel in servers.sentinels() {
            wait_until("it knows the priorities", || {
                let replicas = sentinel.cli(&["SENTINEL", "REPLICAS", "main"]);
                replicas.matches("slave-priority\n0").count() == servers.servers().len() - 1
            });
        }
        Stage { url: servers.url(), _running: vec![Box::new(servers)] }
    }),
    (&["unconfirmed-sentinels"], || {
        let servers = ReplicatedRedis::with(|| sound().config("min-replicas-to-write", "1"));
        let [left, gone @ ..] = servers.sentinels() else { panic!("there are three") };
        let primary = servers.primary();
        let url = left.sentinel_url(&primary.url_through(primary.port())) + denied::SENTINEL_USER;

        denied::set_user(left, "+sentinel|master +sentinel|get-master-addr-by-name");
        gone.iter().for_each(RedisServer::kill);
        Stage { url, _running: vec![Box::new(servers)] }
    }),
    (&["sentinels-disagree", "few-sentinels", "no-replica"], || {
        let servers = [sound().start(), sound().start()];
        let sentinels =
            servers.each_ref().map(|server| RedisServer::builder().sentinel_of(server, 1).start());

        let first = sentinels[0].sentinel_url(&servers[0].url_through(servers[0].port()));
        let url = format!("{first}&node=127.0.0.1:{}", sentinels[1].port());
        Stage { url, _running: vec![Box::new(sentinels), Box::new(servers)] }
    }),
    (&["restart-wait", "quorum-server"], || in_quorum(with("min-replicas-to-write", "1"))),
    (&["restart-wait", "quorum-server"], || {
        in_quorum(replying("EVAL", "return redis.error_reply('ERR unknown command')"))
    }),
    (&["input"], || {
        let stage = Stage::from(sound().start());
        Stage { url: format!("{}?timeout=5", stage.url), ..stage }
    }),
    (&["version"], || {
        replying(
            "INFO",
            "return (redis.call('INFO'):gsub('redis_version:[%d.]+', 'redis_version:6.0.16'))",
        )
    }),
    (&["cluster", "cluster", "unreachable-primary", "cannot-lock"], || {
        with("cluster-enabled", "yes")
    }),
    (&["silent-node"], || {
        // The primary still counts its replica, so only the announced address is at fault.
        let cluster = Cluster::with(1, 1, sound);
        let [primary, replica] = cluster.nodes() else { panic!("there are two") };
        primary.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        primary.cli(&["SET", "data", "1"]);
        let dead_end = announce_dead_end(replica, primary);
        Stage { url: cluster.url(), _running: vec![Box::new(dead_end), Box::new(cluster)] }
    }),
    (&["unreachable-primary"], || {
        let cluster = Cluster::with(3, 0, sound);
        cluster.nodes()[2].kill();
        Stage { url: cluster.url(), _running: vec![Box::new(cluster)] }
    }),
    (&["open-slots", "open-slots"], || {
        let cluster = Cluster::with(3, 0, sound);
        let _open = cluster.open_migration(42);
        Stage { url: cluster.url(), _running: vec![Box::new(cluster)] }
    }),
    (&["read-only"], || {
        let primary = sound().start();
        let replica = sound().replica_of(&primary).start();
        wait_until("it is a replica", || replica.cli(&["ROLE"]).contains("connected"));
        Stage { url: replica.url(), _running: vec![Box::new(replica), Box::new(primary)] }
    }),
    (&["cannot-lock"], || with("min-replicas-to-write", "1")),
    (&["rights"], || without("+del")),
    (&["eviction"], || with("maxmemory-policy", "volatile-lru")),
    (&["unknown-eviction"], || without("+info")),
    (&["evicted"], || {
        after(|server| {
            server.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
            server.cli(&["SET", "old", &"x".repeat(100_000)]);
            server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
            wait_until("it is evicted", || server.cli(&["DBSIZE"]) == "0");
            server.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
            server.cli(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
        })
    }),
    (&["no-expiry"], || {
        after(|server| drop(server.cli(&["SET", "room:42", "cl2:app-7.4242.0:0"])))
    }),
    (&["sentinel-quorum", "silent-sentinel", "silent-sentinel"], || {
        let servers = ReplicatedRedis::with(|| sound().config("min-replicas-to-write", "1"));
        let [left, gone @ ..] = servers.sentinels() else { panic!("there are three") };
        gone.iter().for_each(RedisServer::kill);
        wait_until("it misses them", || left.command(&["SENTINEL", "CKQUORUM", "main"]).is_err());
        Stage { url: servers.url(), _running: vec![Box::new(servers)] }
    }),
    (&["save-failed"], || {
        replying(
            "INFO",
            "return (redis.call('INFO'):gsub('bgsave_status:ok', 'bgsave_status:err'))",
        )
    }),
    (&["polling"], || without("+zadd +publish")),
    (&["polling"], || {
        let server = sound().start();
        let front = Proxy::with_rule(server.port(), |words, _| match words.first() {
            Some(name) if name == "HELLO" => Verdict::Refuse("ERR unknown command"),
            _ => Verdict::Pass,
        });
        let url = server.url_through(front.port());
        Stage { url, _running: vec![Box::new(front), Box::new(server)] }
    }),
    (&["memory-full"], || {
        after(|server| {
            // With `SET`, the server's buffers would count a second copy for a while.
            server.cli(&["SETRANGE", "page", "20000000", "x"]);
            let info = server.cli(&["INFO", "memory"]);
            let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
            let used: u64 = used.and_then(|used| used.trim().parse().ok()).expect("a number");
            server.cli(&["CONFIG", "SET", "maxmemory", &(used / 100 * 105).to_string()]);
        })
    }),
    (&["fences"], || with_fences(22_000).into()),
    (&["persistence"], || with("appendonly", "no")),
    (&["fsync"], || with("appendfsync", "no")),
    (&["fsync-rewrite"], || with("no-appendfsync-on-rewrite", "yes")),
    (&["min-replicas"], || {
        let primary = sound().start();
        let replica = sound().replica_of(&primary).start();
        wait_until("it is online", || {
            primary.cli(&["INFO", "replication"]).contains("state=online")
        });
        Stage { url: primary.url(), _running: vec![Box::new(replica), Box::new(primary)] }
    }),
    (&["replica-lag"], || {
        let primary = sound().config("min-replicas-to-write", "1").start();
        let replica = sound().replica_of(&primary).start();
        wait_until("it is online", || {
            primary.cli(&["INFO", "replication"]).contains("state=online")
        });
        replica.stop();
        primary.cli(&["SET", "page", &"x".repeat(20_000_000)]);
        Stage { url: primary.url(), _running: vec![Box::new(replica), Box::new(primary)] }
    }),
    (&["few-sentinels", "no-replica"], || {
        let server = sound().start();
        let sentinel = RedisServer::builder().sentinel_of(&server, 1).start();
        let url = sentinel.sentinel_url(&server.url_through(server.port()));
        Stage { url, _running: vec![Box::new(sentinel), Box::new(server)] }
    }),
    (&["silent-sentinel"], || {
        let servers = ReplicatedRedis::with(|| sound().config("min-replicas-to-write", "1"));
        servers.sentinels()[2].kill();
        Stage { url: servers.url(), _running: vec![Box::new(servers)] }
    }),
    (&["clock"], || replying("TIME", "return {'1', '0'}")),
    (&["restart-wait", "clock", "quorum-clocks"], || {
        in_quorum(replying("TIME", "return {'1', '0'}"))
    }),
    (&["restart-wait", "quorum-server"], || in_quorum(after(RedisServer::kill))),
    (&["quorum-replicas", "restart-wait"], || {
        let primary = sound().config("repl-diskless-sync-delay", "0").start();
        let replica = sound().replica_of(&primary).start();
        wait_until("the replica is online", || {
            primary.cli(&["INFO", "replication"]).contains("online")
        });
        in_quorum(Stage {
            url: primary.url(),
            _running: vec![Box::new(primary), Box::new(replica)],
        })
    }),
    (&["slow-commands"], || {
        after(|server| {
            server.cli(&["CONFIG", "SET", "slowlog-log-slower-than", "10000"]);
            // The server replies `BUSY` once a script has run for this many milliseconds.
            server.cli(&["CONFIG", "SET", "lua-time-limit", "200"]);
            thread::scope(|scope| {
                scope.spawn(|| server.command(&["EVAL", "while true do end", "0"]));
                wait_until("the script is slow", || server.command(&["PING"]).is_err());
                server.cli(&["SCRIPT", "KILL"]);
            });
        })
    }),
    (&["busy-reply"], || with("lua-time-limit", "0")),
    (&["connections"], || {
        let server = sound().config("maxclients", "10").start();
        let mut sessions: Vec<_> = (0..8).map(|_| server.session()).collect();
        for session in &mut sessions {
            let reply = session.command(&["PING"]).expect("there is room");
            reply.expect("it is let in");
        }
        Stage { url: server.url(), _running: vec![Box::new(sessions), Box::new(server)] }
    }),
    (&["rejected"], || {
        after(|server| {
            let mut session = server.session();
            let mut set = |most| session.command(&["CONFIG", "SET", "maxclients", most]);
            let _ = set("1").expect("it responds");
            wait_until("it is full", || !matches!(server.try_command(&["PING"]), Ok(Ok(_))));
            let _ = set("100").expect("it responds");
        })
    }),
    (&["no-maxmemory"], || with("maxmemory", "0")),
    (&["fsync-delay"], || with("appendfsync", "everysec")),
    (&["subscriber-count"], || without("+pubsub|numsub")),
    (&["fleet-rights"], || without("+hmget")),
];

fn problems(url: &str) -> (Option<i32>, Vec<String>, Value) {
    let (code, mut report) = json(url, &["doctor"]);
    let report = report.pop().expect("one line");
    let findings = report["findings"].as_array().cloned().unwrap_or_default();
    let names =
        findings.iter().filter_map(|finding| finding["problem"].as_str().map(str::to_owned));
    (code, names.collect(), report)
}

/// `doctor` finds the expected problems and no others.
#[test]
fn each_problem_is_found() {
    for some in CASES.chunks(4) {
        thread::scope(|scope| {
            for (expected, stage) in some {
                scope.spawn(move || {
                    let stage = stage();
                    let (code, mut found, report) = problems(&stage.url);
                    found.sort();
                    let mut sorted = expected.to_vec();
                    sorted.sort_unstable();
                    assert_eq!(found, sorted, "{report:#}");
                    let is_error = report["findings"][0]["severity"] == "error";
                    assert_eq!(code, Some(i32::from(is_error)), "{report:#}");
                });
            }
        });
    }
}

/// The table in the code and the one here have the same problems.
#[test]
fn each_problem_has_a_case() {
    let refused = cache_lock("redis://127.0.0.1", &["doctor", "--ignore", "?"]).stderr;
    let (_, names) = refused.split_once("[possible values: ").expect("clap names them");
    let (names, _) = names.split_once(']').expect("clap ends the list");
    let names: BTreeSet<_> = names.split(", ").collect();
    assert_eq!(names, CASES.iter().flat_map(|(expected, _)| *expected).copied().collect());
}

#[test]
fn nothing_is_wrong_on_a_sound_server() {
    let server = sound().user("app", "word", RULES).start();
    for url in [server.url(), server.url_of_user("app")] {
        let (code, found, report) = problems(&url);
        assert_eq!((code, found), (Some(0), vec![]), "{report:#}");
        assert_eq!(report["unseen"], Value::Array(vec![]));
        assert_eq!(server.cli(&["DBSIZE"]), "0", "the trial leaves nothing behind");
        assert_eq!(cache_lock(&url, &["doctor", "--strict"]).code, Some(0));
    }
}

/// Some servers report fewer fields, and use another version format.
#[test]
fn missing_information_is_not_checked() {
    let stage =
        replying("INFO", "return 'redis_version:df-v1.2\\r\\nmaxmemory:1\\r\\nused_memory:0'");
    let (code, found, report) = problems(&stage.url);
    assert_eq!((code, found), (Some(0), vec![]), "{report:#}");

    for field in ["df-v1.2", "maxmemory_policy", "evicted_keys", "aof_enabled", "connected_slaves"]
    {
        assert!(report["unseen"].to_string().contains(field), "{field}: {report:#}");
    }

    let (_, _, report) = problems(&replying("CONFIG", "return {}").url);
    assert!(report["unseen"].to_string().contains("appendfsync"), "{report:#}");
}

#[test]
fn nothing_is_wrong_behind_sound_sentinels() {
    let servers = ReplicatedRedis::with(|| sound().config("min-replicas-to-write", "1"));
    let (code, found, report) = problems(&servers.url());
    assert_eq!((code, found), (Some(0), vec![]), "{report:#}");
    assert_eq!(report["figures"]["sentinels"], 3);
    assert_eq!(report["unseen"], Value::Array(vec![]));

    let primary = servers.primary();
    let with_one = servers.sentinels()[0].sentinel_url(&primary.url_through(primary.port()));
    let (_, _, report) = problems(&with_one);
    assert!(report["unseen"].to_string().contains("names only 1 of 3"), "{report:#}");
}

#[test]
fn test_records_expire_if_they_cannot_be_deleted() {
    let server = sound().user("app", "word", "~* &* +@all -del").start();
    problems(&server.url_of_user("app"));

    let keys = server.cli(&["KEYS", "*"]);
    assert!(!keys.is_empty());
    for key in keys.lines() {
        assert_ne!(server.cli(&["TTL", key]), "-1", "{key}");
    }
}

/// As on a managed server.
#[test]
fn what_may_not_be_looked_at_is_named() {
    let rules = RULES.replace("~*", "~room:*");
    let rules = ["+info", "+config|get", "+slowlog", "+scan"]
        .iter()
        .fold(rules, |rules, rule| rules.replace(rule, ""));
    let server = sound().user("app", "word", &rules).start();
    let output =
        cache_lock(&server.url_of_user("app"), &["doctor", "--strict", "--allow-eviction"]);
    assert_eq!(output.code, Some(0), "{output:?}");
    for command in ["INFO", "CONFIG GET", "SLOWLOG", "SCAN", "--prefix"] {
        assert!(output.stdout.contains(command), "{command}: {output:?}");
    }
    let arguments = ["doctor", "--prefix", "room"];
    let output = cache_lock(&server.url_of_user("app"), &arguments).stdout;
    assert!(!output.contains("--prefix"), "its rights were tried: {output}");
}

#[test]
fn warnings_fail_on_request_and_known_problems_never() {
    let server = sound().config("appendonly", "no").start();
    let code = |arguments: &[&str]| cache_lock(&server.url(), arguments).code;
    assert_eq!(code(&["doctor"]), Some(0));
    assert_eq!(code(&["doctor", "--strict"]), Some(1));
    assert_eq!(code(&["doctor", "--strict", "--ignore", "persistence"]), Some(0));
}

/// `script` gives the command a terminal.
#[test]
fn terminal_shows_colours_unless_they_are_unwanted() {
    let server = sound().config("appendonly", "no").start();
    let program = env!("CARGO_BIN_EXE_cache-lock");
    let command = format!("{program} --redis {} doctor", server.url());
    assert!(cache_lock(&server.url(), &["doctor"]).stdout.contains("\nwarning: "));
    for (variables, has_colours) in [("TERM=xterm", true), ("TERM=xterm NO_COLOR=1", false)] {
        let line = format!("env -u NO_COLOR {variables} script -qec '{command}' /dev/null");
        let output = Running::start("sh", &["-c", &line]).finish();
        assert_eq!(output.stdout.contains("\u{1b}["), has_colours, "{output:?}");
    }
}

#[test]
fn memory_of_fences_is_estimated_also_from_a_partial_scan() {
    let server = sound().start();
    let used = || -> f64 {
        let info = server.cli(&["INFO", "memory"]);
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        used.and_then(|used| used.trim().parse().ok()).expect("a number")
    };
    let before = used();
    let fill = "for i = ARGV[1] + 1, ARGV[1] + 2000 do \
                redis.call('SET', 'room:{room:' .. i .. '}:fence', '1800000000000000', 'PX', 600000) end";
    for filled in (0..50_000).step_by(2000) {
        server.cli(&["EVAL", fill, "0", &filled.to_string()]);
    }
    let real = (used() - before) / f64::from(1 << 20);

    for keys in ["100000", "5000"] {
        let (_, report) = json(&server.url(), &["doctor", "--keys", keys]);
        let figure = |name: &str| report[0]["figures"][name].as_f64().expect("it is reported");
        assert!((45_000.0..55_000.0).contains(&figure("estimated_fences")), "{report:#?}");
        let ratio = figure("estimated_fences_mib") / real;
        assert!((0.5..2.0).contains(&ratio), "{real} MiB, {report:#?}");
    }
}
