//! The servers, and the processes with their paths to them.

mod faults;
mod inspection;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use cache_lock::LockManager;
use test_support::{Proxy, RedisServer, quorum_url};
use tokio::task::AbortHandle;

use crate::plan::Setup;
use crate::time::{ms, sleep};
use crate::trace;

pub(crate) struct World {
    pub(crate) processes: Vec<Process>,
    pub(crate) permits: usize,
    servers: Vec<RedisServer>,
}

impl World {
    pub(crate) async fn start(setup: &Setup) -> Self {
        let servers: Vec<_> = (0..setup.servers).map(|_| RedisServer::start()).collect();

        // A new server takes no part in a quorum until `restart_wait` has passed.
        sleep(setup.lease + 2000).await;

        let mut processes = Vec::new();
        for number in 0..setup.processes() {
            processes.push(Process::start(number, setup, &servers).await);
        }
        Self { processes, permits: setup.permits, servers }
    }
}

pub(crate) struct Process {
    pub(crate) locks: LockManager,
    /// One for each server.
    proxies: Vec<Proxy>,
    callers: Mutex<Vec<AbortHandle>>,
    is_dead: AtomicBool,
}

impl Process {
    async fn start(number: usize, setup: &Setup, servers: &[RedisServer]) -> Self {
        let mut proxies = Vec::new();
        for (server, &latency) in setup.latencies[number].iter().enumerate() {
            let proxy = Proxy::with_latency(servers[server].port(), ms(latency));
            trace::observe(&proxy, number, server);
            proxies.push(proxy);
        }

        let url = if setup.is_quorum() {
            quorum_url(proxies.iter().map(Proxy::port), &format!("{}ms", setup.lease))
        } else {
            servers[0].url_through(proxies[0].port())
        };
        let builder = LockManager::builder().expire(ms(setup.lease)).label(format!("p{number}"));
        let locks = builder.connect(&url).await.expect("no fault has begun");

        Self { locks, proxies, callers: Mutex::default(), is_dead: AtomicBool::new(false) }
    }

    /// Makes a task end when the process dies.
    pub(crate) fn own(&self, caller: AbortHandle) {
        self.callers.lock().expect("no panic").push(caller);
    }

    fn kill(&self) {
        self.is_dead.store(true, SeqCst);
        for caller in self.callers.lock().expect("no panic").drain(..) {
            caller.abort();
        }
    }
}
