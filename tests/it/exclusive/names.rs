//! G1 on cloned machines: an idle manager picks a new name when it reconnects, so each clone has
//! its own channel. The tests of `owner` cover the owner tokens of clones.

use cache_lock::LockManager;
use test_support::{RedisServer, wait_until};

use crate::common::{
    proxied::behind_proxy,
    store::{LONG, guarded},
    waiters::{wait_until_idle, wait_until_listed},
};

async fn connect(server: &RedisServer) -> LockManager {
    LockManager::connect(&server.url()).await.expect("the server is there")
}

/// The channels that have subscribers.
fn channels(server: &RedisServer) -> String {
    server.cli(&["PUBSUB", "CHANNELS", "cl2:*"])
}

/// The channel name of the manager that holds `room`.
fn holder(server: &RedisServer) -> String {
    let token = server.cli(&["GET", "room"]);
    token.rsplit_once(':').expect("a token").0.to_owned()
}

/// Waits for `room` until `other` releases it and a push reports that.
async fn wait_for_turn(server: &RedisServer, locks: &LockManager, other: &LockManager) -> String {
    let held = guarded(other.acquire("room", &LONG)).await.expect("free");
    let waiting = {
        let locks = locks.clone();
        tokio::spawn(async move { locks.acquire("room", &LONG).await })
    };
    wait_until_listed(server, 1).await;
    held.release().await.expect("the server responds");
    let guard = guarded(waiting).await.expect("no panic").expect("its turn");
    let name = holder(server);
    guard.release().await.expect("the server responds");
    name
}

fn kill_connections(server: &RedisServer) {
    for kind in ["pubsub", "normal"] {
        server.cli(&["CLIENT", "KILL", "TYPE", kind]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_manager_has_another_name_after_its_connections_have_ended() {
    let (server, proxy, locks) = behind_proxy().await;
    let other = connect(&server).await;
    let old = wait_for_turn(&server, &locks, &other).await;
    wait_until("the manager listens", || channels(&server).contains(&old));
    wait_until_idle(&locks).await;
    // A token that is made before the manager notices the end of its connections would keep the
    // name in use.
    proxy.refuse();
    wait_until("the manager has noticed", || locks.in_hand().connections == 0);
    proxy.pass();
    let new = wait_for_turn(&server, &locks, &other).await;
    wait_until("the manager listens to its new name", || channels(&server).contains(&new));
    assert!(!channels(&server).contains(&old));
    assert_ne!(new, old);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holder_keeps_its_name_when_its_connections_end() {
    let server = RedisServer::start();
    let (locks, other) = (connect(&server).await, connect(&server).await);
    let old = wait_for_turn(&server, &locks, &other).await;
    let held = guarded(locks.acquire("held", &LONG)).await.expect("free");
    kill_connections(&server);
    wait_until("it listens again", || channels(&server).contains(&old));
    assert_eq!(wait_for_turn(&server, &locks, &other).await, old);
    held.release().await.expect("the server responds");
}
