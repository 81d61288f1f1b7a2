//! A quorum of three servers.

mod connecting;
mod failures;
mod load;
mod shortcuts;
mod sites;

use std::sync::{Arc, Mutex};

use cache_lock::{BackendErrorKind, LockError, LockManager};
use test_support::{LONG_LEASE, Proxy, RedisServer, Verdict, eventually, quorum_url};

use crate::common::timing::ATTEMPT;

const KEY: &str = "room";

fn servers() -> [RedisServer; 3] {
    [(); 3].map(|()| RedisServer::start())
}

async fn connect(ports: [u16; 3]) -> LockManager {
    LockManager::builder()
        .expire(LONG_LEASE)
        .connect(&quorum_url(ports, "0"))
        .await
        .expect("they run")
}

async fn manager(servers: &[RedisServer; 3]) -> LockManager {
    connect(servers.each_ref().map(RedisServer::port)).await
}

async fn manager_that_waits(servers: &[RedisServer; 3], restart_wait: &str) -> LockManager {
    LockManager::connect(&quorum_url(servers.iter().map(RedisServer::port), restart_wait))
        .await
        .expect("they run")
}

fn kind(error: &LockError) -> Option<BackendErrorKind> {
    match error {
        LockError::Backend { source, .. } => Some(source.kind()),
        _ => None,
    }
}

fn has_lock(server: &RedisServer) -> bool {
    server.cli(&["EXISTS", KEY]) == "1"
}

async fn wait_until_free(servers: &[RedisServer]) {
    eventually("no server has the lock", || !servers.iter().any(has_lock)).await;
}

/// Writes the record of another client, which outlasts the test.
fn occupy(server: &RedisServer, rival: &str) {
    server.cli(&["SET", KEY, rival, "PX", "3600000"]);
}

/// A proxy that records scripts, so that a test can execute one again as if it had arrived late.
struct Recorder {
    proxy: Proxy,
    scripts: Arc<Mutex<Vec<Vec<String>>>>,
}

impl Recorder {
    fn before(server: &RedisServer) -> Self {
        let scripts = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&scripts);
        let proxy = Proxy::with_rule(server.port(), move |command, _| {
            if command.first().is_some_and(|name| name == "EVALSHA") {
                recorded.lock().expect("no panic").push(command.to_vec());
            }
            Verdict::Pass
        });
        Self { proxy, scripts }
    }

    /// The first script whose second key has this suffix: `:fence` for a vote, and `:waiting` for a
    /// release.
    fn first(&self, suffix: &str) -> Option<Vec<String>> {
        let scripts = self.scripts.lock().expect("no panic");
        scripts
            .iter()
            .find(|script| script.get(4).is_some_and(|key| key.ends_with(suffix)))
            .cloned()
    }
}

fn execute(server: &RedisServer, script: &[String]) -> String {
    server.cli(&Vec::from_iter(script.iter().map(String::as_str)))
}
