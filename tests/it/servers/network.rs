//! The system's resolver and real TCP, with name servers that fail and packets that are dropped.
//!
//! Each test runs again in a network and mount namespace of its own, which has only loopback
//! addresses. `scripts/test.sh --soak` runs these.

#![cfg(feature = "heavy")]

mod name_server;

use std::{
    env, fs,
    process::Command,
    sync::{Arc, atomic::Ordering::SeqCst},
    thread,
    time::Instant,
};

use cache_lock::LockManager;
use test_support::{Data, RedisServer, TempDir, eventually, leave_out, unshare};
use tokio::time::sleep;

use self::name_server::NameServer;
use crate::common::{
    simulated::ms,
    store::{ONCE, PATIENT, release},
};

const IN_NAMESPACE: &str = "CACHE_LOCK_TEST_NAMESPACE";
const NAME_SERVERS: [&str; 2] = ["127.0.0.2", "127.0.0.3"];

const SET_UP: &str = r#"
set -e
ip link set lo up
nft 'add table inet test; add chain inet test input { type filter hook input priority 0; }'
mount --bind "$0/resolv.conf" /etc/resolv.conf
mount --bind "$0/nsswitch.conf" /etc/nsswitch.conf
exec "$@"
"#;

/// Inside the namespace, starts its name servers. Outside, runs the current test in there.
fn enter_namespace() -> Option<[Arc<NameServer>; 2]> {
    if env::var_os(IN_NAMESPACE).is_some() {
        return Some(NAME_SERVERS.map(NameServer::start));
    }

    let unshare = unshare(&["--net", "--mount"])?;
    let dir = TempDir::new("network");
    let resolver = NAME_SERVERS.map(|address| format!("nameserver {address}\n")).concat();
    fs::write(dir.join("resolv.conf"), resolver).expect("it is writable");
    fs::write(dir.join("nsswitch.conf"), "hosts: dns\n").expect("it is writable");

    let inside = || {
        let mut command = Command::new(unshare[0]);
        command.args(&unshare[1..]).args(["sh", "-c", SET_UP]).arg(dir.path());
        command
    };
    if !inside().arg("true").output().is_ok_and(|output| output.status.success()) {
        leave_out("it needs ip and nft, and the right to use them in a namespace");
        return None;
    }

    let mut test = inside();
    test.arg(env::current_exe().expect("our own path")).env(IN_NAMESPACE, "1");
    test.args(["--ignored", "--exact", thread::current().name().expect("a test has a name")]);

    let output = test.output().expect("it ran before");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
    None
}

fn url(server: &RedisServer) -> String {
    format!("redis://redis.test:{}", server.port())
}

/// The ports from which the managers are connected.
fn client_ports(server: &RedisServer) -> Vec<String> {
    let clients = server.cli(&["CLIENT", "LIST"]);
    let managers = clients.lines().filter(|client| client.contains("name=manager"));

    let port =
        |client: &str| Some(client.split_once(" addr=127.0.0.1:")?.1.split(' ').next()?.to_owned());
    managers.filter_map(port).collect()
}

#[tokio::test]
#[ignore = "waits for the resolver's timeouts"]
async fn manager_connects_when_a_slow_lookup_ends() {
    let Some([first, _]) = enter_namespace() else { return };
    let server = RedisServer::start();
    first.is_down.store(true, SeqCst);

    let builder = LockManager::builder().client_name("manager");
    for url in [url(&server), url(&server).replace("redis:", "redis-cluster:")] {
        let impatient = builder.clone().connect_timeout(ms(2000)).connect(&url).await;
        let error = impatient.expect_err("the lookup takes 5 s").to_string();
        assert!(
            error.contains("lookup of `redis.test`") && error.contains("`connect_timeout`"),
            "{error}"
        );
    }

    // No caller waits any more when the lookup ends.
    let lazy = builder.connect_lazy(&url(&server)).expect("the URL is valid");
    lazy.acquire("room", &ONCE).await.expect_err("the lookup takes 5 s");
    eventually("the manager connects", || !client_ports(&server).is_empty()).await;

    sleep(ms(4000)).await;
    server.restart(Data::Keep);
    release(lazy.acquire("room", &PATIENT).await.expect("it connects again")).await;
}

#[tokio::test]
#[ignore = "waits for the resolver's timeouts"]
async fn manager_finds_its_sentinel_after_a_slow_lookup() {
    let Some([first, _]) = enter_namespace() else { return };
    let server = RedisServer::start();
    let sentinel = RedisServer::builder().sentinel_of(&server, 1).start();
    first.is_down.store(true, SeqCst);

    let locks = LockManager::builder().connect_lazy(&sentinel.sentinel_url(&url(&server)));
    let locks = locks.expect("the URL is valid");
    release(locks.acquire("room", &PATIENT).await.expect("the lookup ends")).await;
}

#[tokio::test]
#[ignore = "needs a network namespace"]
async fn dead_server_causes_few_lookups() {
    let Some([first, _]) = enter_namespace() else { return };
    let server = RedisServer::start();
    let locks = LockManager::connect(&url(&server)).await.expect("the server runs");
    let held = locks.acquire("room", &PATIENT).await.expect("it is free");

    let start = Instant::now();
    first.lookups.store(0, SeqCst);
    server.kill();
    sleep(ms(3000)).await;

    let per_second = first.lookups.load(SeqCst) as f64 / start.elapsed().as_secs_f64();
    assert!(per_second < 4.0, "{per_second}");

    server.restart(Data::Lose);
    eventually("the manager has reconnected", || held.is_lost()).await;
}

#[tokio::test]
#[ignore = "waits for leases"]
async fn lease_survives_a_stall_while_no_name_resolves() {
    let Some(name_servers) = enter_namespace() else { return };
    let server = RedisServer::start();
    let locks = LockManager::connect(&url(&server)).await.expect("the server runs");
    let held = locks.lock("room").await.expect("it is free");

    for name_server in &name_servers {
        name_server.is_down.store(true, SeqCst);
    }
    server.stop();
    locks.acquire("hall", &PATIENT.timeout(ms(2500))).await.expect_err("the server is frozen");
    server.cont();

    sleep(ms(15_000)).await;
    assert!(!held.is_lost());
}

#[tokio::test]
#[ignore = "needs a network namespace"]
async fn connection_whose_packets_are_dropped_is_replaced() {
    let Some(_) = enter_namespace() else { return };
    let server = RedisServer::start();

    // The call has time for two attempts, as with the defaults.
    let builder = LockManager::builder().client_name("manager").attempt_timeout(ms(4000));
    let locks = builder.connect(&url(&server)).await.expect("the server runs");

    let rule = format!("add rule inet test input tcp sport {} drop", client_ports(&server)[0]);
    assert!(Command::new("nft").arg(rule).status().expect("it ran before").success());

    release(locks.acquire("room", &PATIENT.timeout(ms(8000))).await.expect("it reconnects")).await;
    assert_eq!(client_ports(&server).len(), 2, "the server has not seen the old one end");
}
