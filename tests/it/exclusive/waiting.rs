//! Waiting: the local queue and the hand-off between managers, with and without faults.

mod between;
mod cancelled;
mod crew;
mod fair;
mod fairness;
mod foreign;
mod leaks;
mod liveness;
mod local;
mod mixed;
mod offers;
mod old_release;
mod retained;
mod turns;
mod unpolled;

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Wake, Waker},
    time::Duration,
};

use cache_lock::{LockError, LockGuard, LockManager, LockOptions};
use test_support::RedisServer;
use tokio::time::Instant;

use crate::common::{
    store::LONG,
    waiters::{listed, wait_until_clean, wait_until_idle, wait_until_listed},
};

const SECOND: Duration = Duration::from_secs(1);

type Acquiring = Pin<Box<dyn Future<Output = Result<LockGuard, LockError>> + Send>>;

fn acquiring(locks: &LockManager, options: LockOptions) -> Acquiring {
    let locks = locks.clone();
    Box::pin(async move { locks.acquire("room", &options).await })
}

/// When a waiter was first woken, which is when the lock was offered to it.
#[derive(Default)]
struct Offer(OnceLock<Instant>);

impl Offer {
    /// Polls a wait once, and watches for its offer.
    fn watch(acquiring: &mut Acquiring) -> Arc<Self> {
        let offer = Arc::<Self>::default();
        let waker = Waker::from(Arc::clone(&offer));
        assert!(acquiring.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        offer
    }

    fn age(&self) -> Duration {
        self.0.get().expect("the lock was offered").elapsed()
    }
}

impl Wake for Offer {
    fn wake(self: Arc<Self>) {
        self.0.get_or_init(Instant::now);
    }
}

/// The inbox that a token names.
fn inbox(token: &str) -> &str {
    token.rsplit_once(':').expect("a token").0
}

/// The client IDs of the managers' inbox connections.
fn inbox_connections(server: &RedisServer) -> Vec<String> {
    let clients = server.cli(&["CLIENT", "LIST"]);
    let inboxes = clients.lines().filter(|line| line.contains(" sub=1 "));
    let number = |line: &str| line.split([' ', '=']).nth(1).expect("an id").to_owned();
    inboxes.map(number).collect()
}

/// Closes the managers' inbox connections.
fn kill_inboxes(server: &RedisServer) {
    for id in inbox_connections(server) {
        // The connection may have closed already.
        let _ = server.command(&["CLIENT", "KILL", "ID", &id]);
    }
}
