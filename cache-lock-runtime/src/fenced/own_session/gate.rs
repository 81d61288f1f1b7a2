//! Makes a client's fenced writes wait while its cancelled write under the same key is stuck.
//!
//! On the server, each of them would probably get stuck too, and would stay after its own
//! cancellation. An upsert also keeps one of the server's few write tickets, so ten of them stall
//! the writes of all clients.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use mongodb::{Client, ClientSession, bson::doc, options::SelectionCriteria};
use tokio::{runtime::Handle, sync::watch};

use crate::{
    api::guard::LockGuard,
    driver::Driver,
    types::key::LockKey,
    util::{clock::Instant, mutex::Mutex},
};

/// How often a cleanup shows that it is running.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(1);
/// A cleanup runs on its caller's runtime, which may be idle or blocked for any time.
const LONGEST_SILENCE: Duration = Duration::from_secs(3);

/// The closed gates of each key, including its namespace.
static CLOSED: Mutex<BTreeMap<LockKey, Vec<Arc<Gate>>>> = Mutex::new(BTreeMap::new());

struct Gate {
    client: Client,
    /// The channel closes when the gate opens.
    heartbeats: watch::Receiver<()>,
}

/// Opens its gate when it is dropped.
pub(super) struct Closed {
    key: LockKey,
    gate: Arc<Gate>,
    heartbeats: watch::Sender<()>,
}

impl Closed {
    pub(super) fn send_heartbeat(&self) {
        self.heartbeats.send_replace(());
    }
}

impl Drop for Closed {
    fn drop(&mut self) {
        remove(&self.key, &self.gate);
    }
}

pub(super) fn close(lock: &LockGuard, client: Client) -> Closed {
    let (sender, receiver) = watch::channel(());
    let gate = Arc::new(Gate { client, heartbeats: receiver });
    let key = key_of(lock);

    CLOSED.lock().entry(key.clone()).or_default().push(Arc::clone(&gate));
    Closed { key, gate, heartbeats: sender }
}

/// Waits at the gates that the session's client has closed under this lock's key.
pub(super) async fn wait(lock: &LockGuard, session: &mut ClientSession) {
    let key = key_of(lock);
    let gates = CLOSED.lock().get(&key).cloned().unwrap_or_default();
    let driver = &lock.manager().driver;

    for gate in gates {
        if is_session_of(&gate.client, session, driver) {
            gate.wait(driver).await;
            // If its cleanup is silent, later writes must not wait for it again.
            remove(&key, &gate);
        }
    }
}

impl Gate {
    async fn wait(&self, driver: &Driver) {
        let mut heartbeats = self.heartbeats.clone();

        loop {
            let due = Instant::now() + LONGEST_SILENCE;
            let Some(Ok(())) = driver.within(due, heartbeats.changed()).await else { return };
        }
    }
}

fn key_of(lock: &LockGuard) -> LockKey {
    lock.manager().namespace.qualify(lock.key())
}

fn remove(key: &LockKey, gate: &Arc<Gate>) {
    let mut closed = CLOSED.lock();
    let Some(gates) = closed.get_mut(key) else { return };

    gates.retain(|other| !Arc::ptr_eq(other, gate));
    if gates.is_empty() {
        closed.remove(key);
    }
}

/// Clients cannot be compared, but one refuses the session of another before it selects a server.
/// This command accepts no server, so it is never sent.
fn is_session_of(client: &Client, session: &mut ClientSession, driver: &Driver) -> bool {
    // The selection needs a timer, which the caller's runtime may lack.
    let _entered = driver.handle().map(Handle::enter);

    let admin = client.database("admin");
    let no_server = SelectionCriteria::Predicate(Arc::new(|_| false));
    let ping = admin.run_command(doc! { "ping": 1 }).selection_criteria(no_server).session(session);

    ping.into_future().now_or_never().is_none()
}
