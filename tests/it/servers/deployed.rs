//! The real HAProxy and twemproxy with the configurations of the manual, and the real Kvrocks.
//! `scripts/test.sh --soak` runs these.

#![cfg(feature = "heavy")]

use std::{env, fs, net::TcpStream, process::Command};

use cache_lock::{LockKey, LockManager, LostReason};
use futures_util::future::try_join_all;
use test_support::{Data, Process, RedisServer, Reply, TempDir, free_port, wait_until};

use crate::common::{
    log::Log,
    store::{PATIENT, guarded},
};

const HAPROXY: &str = include_str!("../../../docs/operations/haproxy.cfg");
const TWEMPROXY: &str = include_str!("../../../docs/operations/twemproxy.yml");

struct Daemon {
    _process: Process,
    dir: TempDir,
    url: String,
}

impl Daemon {
    /// The last argument is followed by the configuration's path. Its addresses are replaced with a
    /// free port and with `servers`.
    fn start(program: &str, arguments: &[&str], config: &str, servers: &[RedisServer]) -> Self {
        let (dir, port) = (TempDir::new("daemon"), free_port());
        let mut config = config.to_owned();
        for (name, server) in ["a", "b", "c"].iter().zip(servers) {
            config = config
                .replace(&format!("redis-{name}:6379"), &format!("127.0.0.1:{}", server.port()));
        }
        fs::write(dir.join("config"), config.replace("6379\n", &format!("{port}\n")))
            .expect("the directory is writable");
        let mut command = Command::new(program);
        command.args(arguments).arg("config").current_dir(dir.path());
        let mut process = Process::spawn(command, dir.path());
        wait_until("the daemon listens", || {
            assert!(process.is_running(), "{}", dir.log_tail("err.log"));
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        Self { _process: process, dir, url: format!("redis://127.0.0.1:{port}") }
    }

    fn haproxy(config: &str, servers: &[RedisServer]) -> Self {
        Self::start(
            "haproxy",
            &["-db", "-f"],
            &format!("global\n    log stderr local0\n{config}    log global\n"),
            servers,
        )
    }

    fn twemproxy(config: &str, servers: &[RedisServer]) -> Self {
        let statistics = free_port().to_string();
        Self::start("nutcracker", &["-a", "127.0.0.1", "-s", &statistics, "-c"], config, servers)
    }

    /// Waits until HAProxy has last reported these states for its servers. They begin as up.
    fn wait_for_states(&self, expected: [&str; 3]) {
        wait_until("HAProxy has checked its servers", || {
            let log = fs::read_to_string(self.dir.join("err.log")).expect("it was created");
            let state =
                |name| log.rsplit_once(&format!("locks/{name} is ")).map_or("UP", |(_, rest)| rest);
            ["a", "b", "c"]
                .into_iter()
                .zip(expected)
                .all(|(name, expected)| state(name).starts_with(expected))
        });
    }
}

/// Returns how many of 10 new managers get a held lock after the old primary has restarted.
async fn second_holders_behind_haproxy(config: &str, old_primary: &str) -> usize {
    let plain = || RedisServer::builder().config("repl-diskless-sync-delay", "0").start();
    let servers = [plain(), plain(), plain()];
    let [old, new, replica] = &servers;
    let follow = |replica: &RedisServer, primary: &RedisServer| {
        replica.cli(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
        wait_until("the replica follows", || {
            replica.cli(&["INFO", "replication"]).contains("master_link_status:up")
        });
    };
    follow(new, old);
    follow(replica, old);
    let proxy = Daemon::haproxy(config, &servers);
    proxy.wait_for_states(["UP", "DOWN", "DOWN"]);
    // These are the steps of Sentinel, which has not demoted the old primary yet when the test
    // ends.
    old.kill();
    new.cli(&["REPLICAOF", "NO", "ONE"]);
    follow(replica, new);
    proxy.wait_for_states(["DOWN", "UP", "DOWN"]);
    let holder = LockManager::connect(&proxy.url).await.expect("the new primary runs");
    let _guard = holder.acquire("room", &PATIENT).await.expect("the lock is free");
    old.restart(Data::Lose);
    wait_until("the old primary has had more checks than it needs to rise", || {
        old.calls("info") > 5
    });
    proxy.wait_for_states([old_primary, "UP", "DOWN"]);
    // All connect first, so that HAProxy distributes their connections for requests in turn.
    let managers = try_join_all((0..10).map(|_| LockManager::connect(&proxy.url))).await;
    let mut second_holders = 0;
    for locks in managers.expect("a primary runs") {
        second_holders +=
            usize::from(locks.try_lock("room").await.expect("a primary runs").is_some());
    }
    second_holders
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs haproxy"]
async fn haproxy_keeps_a_restarted_primary_out() {
    assert_eq!(second_holders_behind_haproxy(HAPROXY, "DOWN").await, 0);
    let only_the_role = HAPROXY.replace("[[:space:]]+connected_slaves:[1-9]", "");
    assert_ne!(second_holders_behind_haproxy(&only_the_role, "UP").await, 0);
}

/// Returns whether a lock is granted again while its shard pauses.
async fn has_second_holder_behind_twemproxy(config: &str) -> bool {
    let servers = [RedisServer::start(), RedisServer::start()];
    let proxy = Daemon::twemproxy(config, &servers);
    let url = format!("{}?sharded=true", proxy.url);
    let connect = async || LockManager::connect(&url).await.expect("both shards run");
    let (holder, rival) = (connect().await, connect().await);
    let rooms = (0..8).map(|room| LockKey::new("room").part(room));
    let _set = holder.acquire_all(rooms, &PATIENT).await.expect("all are free");
    let has_lock =
        |server: &&RedisServer| server.command(&["EXISTS", "room:0"]) == Ok(Reply::Integer(1));
    servers.iter().find(has_lock).expect("one shard has the lock").stop();
    let mut is_granted = false;
    for _ in 0..5 {
        is_granted |= matches!(rival.try_lock("room:0").await, Ok(Some(_)));
    }
    is_granted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs nutcracker"]
async fn each_shard_behind_twemproxy_gets_the_text_of_a_script() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let proxy = Daemon::twemproxy(TWEMPROXY, &servers);
    let locks = LockManager::connect(&proxy.url).await.expect("the proxy runs");

    let calls = (0..200).map(|room| locks.acquire(format!("room:{room}"), &PATIENT));
    let _held = try_join_all(calls).await.expect("they are free");

    let texts = servers.each_ref().map(|server| server.calls("eval"));
    assert!(texts.iter().all(|count| (1..10).contains(count)), "{texts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs nutcracker"]
async fn twemproxy_keeps_a_key_on_its_paused_shard() {
    assert!(!has_second_holder_behind_twemproxy(TWEMPROXY).await);
    let ejecting = TWEMPROXY.replace("auto_eject_hosts: false", "auto_eject_hosts: true");
    assert!(has_second_holder_behind_twemproxy(&ejecting).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs haproxy and nutcracker"]
async fn connecting_through_a_proxy_without_servers_is_retryable() {
    let servers = [RedisServer::start(), RedisServer::start(), RedisServer::start()];
    servers.iter().for_each(RedisServer::kill);
    let proxies = [Daemon::haproxy(HAPROXY, &servers), Daemon::twemproxy(TWEMPROXY, &servers)];
    proxies[0].wait_for_states(["DOWN"; 3]);
    for proxy in proxies {
        let error = LockManager::connect(&proxy.url).await.expect_err("no server runs");
        assert!(error.is_retryable() && !error.to_string().contains("several keys"), "{error}");
    }
}

/// No renewal is due during the test, so only a push can notify the holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs the path of kvrocks in KVROCKS"]
async fn pushes_arrive_from_kvrocks() {
    let program = env::var("KVROCKS").expect("KVROCKS is set");
    let config = "bind 127.0.0.1\ndir .\nresp3-enabled yes\nport 6379\n";
    let kvrocks = Daemon::start(&program, &["-c"], config, &[]);
    let locks = LockManager::connect(&kvrocks.url).await.expect("the server runs");
    assert!(locks.receives_pushes().await.expect("the server runs"));
    let guard = locks.acquire("room", &PATIENT).await.expect("the lock is free");
    let operator = LockManager::connect(&kvrocks.url).await.expect("the server runs");
    operator.force_release("room").await.expect("the server runs");
    assert_eq!(guarded(guard.lost()).await, LostReason::Gone);
}

#[tokio::test]
#[ignore = "it needs haproxy and nutcracker"]
async fn eviction_is_reported_behind_each_proxy() {
    let log = Log::record();
    let warnings = || log.matching(|record| record.field("warning") == "\"eviction\"").len();

    let servers = [(); 3].map(|()| {
        let limited = RedisServer::builder().config("maxmemory", "100mb");
        limited.config("maxmemory-policy", "volatile-lru").start()
    });
    let without_replicas = HAPROXY.replace("[[:space:]]+connected_slaves:[1-9]", "");

    let haproxy = Daemon::haproxy(&without_replicas, &servers);
    let twemproxy = Daemon::twemproxy(TWEMPROXY, &servers);

    for url in [haproxy.url.clone(), format!("{}?sharded=true", twemproxy.url)] {
        let before = warnings();

        let allowing = LockManager::builder().allow_eviction(true);
        let locks = allowing.connect(&url).await.expect("the servers run");
        drop(locks.lock("room").await.expect("the lock is free"));
        locks.shutdown().await;
        assert_eq!(warnings(), before + 1);

        let lazy = LockManager::builder().connect_lazy(&url).expect("it is valid");
        for _ in 0..2 {
            let error = lazy.lock("room").await.expect_err("it is refused");
            assert!(error.to_string().contains("volatile-lru"), "{error}");
        }
    }
}

#[tokio::test]
#[ignore = "it needs nutcracker"]
async fn probe_of_a_silent_shard_leaves_the_other_one_usable() {
    let servers = [RedisServer::start(), RedisServer::start()];
    let proxy = Daemon::twemproxy(TWEMPROXY, &servers);
    let url = format!("{}?sharded=true", proxy.url);

    let first = LockManager::connect(&url).await.expect("both shards run");
    let probed = servers.iter().position(|server| server.calls("eval") > 0).expect("one is probed");

    let rooms = (0..8).map(|room| LockKey::new("room").part(room));
    let set = first.acquire_all(rooms.clone(), &PATIENT).await.expect("all are free");
    let is_elsewhere = |room: &LockKey| servers[probed].cli(&["EXISTS", room.as_str()]) == "0";
    let room = rooms.into_iter().find(is_elsewhere).expect("both shards have locks");
    set.release().await.expect("both shards run");

    servers[probed].stop();
    let second = LockManager::connect(&url).await.expect("the proxy runs");
    drop(second.acquire(room, &PATIENT).await.expect("its shard runs"));
}
