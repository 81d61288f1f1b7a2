//! Makes a client's upserts wait while its cancelled upsert under the same key is stuck.
//!
//! A kill ends any other write, but not an upsert that waits for a transaction to insert the same
//! document. Such an upsert keeps one of the server's few write tickets. The key's next upserts
//! would probably get stuck too, and a few of them stall the writes of all clients.
//!
//! A gate needs evidence to stay closed. If it waited for proof that the upsert has ended, a slow
//! or unreachable server would stop the key's upserts although none is stuck.
//!
//! ```text
//!                      no probe times out for LONGEST_SILENCE
//! an upsert is      ------------------------------------------>
//! cancelled --> closed                                          open
//!                   <------------------------------------------
//!                      a probe times out
//! ```
//!
//! In either state, the gate is removed when its [cleanup](super::cleanup) ends.
//!
//! A gate belongs to one `Client` and one key, so each process and each key can leave a stuck upsert of
//! its own. So can each opening without evidence, as when the probes wait long for a connection. A body
//! that cancels an upsert which waits for its own transaction, and then sends another one outside that
//! transaction, waits until the cleanup gives up or MongoDB aborts the transaction.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use mongodb::{Client, ClientSession, bson::doc, options::SelectionCriteria};
use tokio::{runtime::Handle, sync::watch};

use crate::{
    api::guard::LockGuard,
    driver::Driver,
    types::namespace::StoredKey,
    util::{clock::Instant, log, mutex::Mutex, throttle::Kind},
};

/// It exceeds the time between two replies to a stuck session's probes, which is at most 3 s and a
/// round trip. Otherwise upserts would slip through between them. If the probes get no reply, the
/// key's upserts wait for this long although none may be stuck.
const LONGEST_SILENCE: Duration = Duration::from_secs(4);

/// Most cancelled upserts have ended by then, even on a slow server, so an earlier warning would
/// often be false. A later one leaves a wait unexplained for longer.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The gates of each key, including its namespace.
static GATES: Mutex<BTreeMap<StoredKey, Vec<Arc<Gate>>>> = Mutex::new(BTreeMap::new());

struct Gate {
    client: Client,
    /// The channel closes when the gate is removed.
    closed_until: watch::Receiver<Instant>,
}

/// The cleanup's end of a gate. Dropping it removes the gate.
pub(super) struct GateKeeper {
    key: StoredKey,
    gate: Arc<Gate>,
    closed_until: watch::Sender<Instant>,
    /// `None` after the warning.
    warns_from: Option<Instant>,
}

impl GateKeeper {
    /// Closes a new gate for this client under the lock's key.
    pub(super) fn close(lock: &LockGuard, client: Client) -> Self {
        let (sender, receiver) = watch::channel(Instant::now() + LONGEST_SILENCE);
        let gate = Arc::new(Gate { client, closed_until: receiver });

        let key = key_of(lock);
        GATES.lock().entry(key.clone()).or_default().push(Arc::clone(&gate));

        let warns_from = Some(Instant::now() + WARN_AFTER);
        Self { key, gate, closed_until: sender, warns_from }
    }

    /// Records that the upsert still seems to run. This closes a gate that has opened meanwhile.
    pub(super) fn keep_closed(&mut self, driver: &Driver) {
        let now = Instant::now();
        self.closed_until.send_replace(now + LONGEST_SILENCE);

        let is_due = self.warns_from.take_if(|from| now >= *from).is_some();
        let kind = Kind::new("keys whose upserts wait for a cancelled one");
        if is_due && driver.warnings().admit(kind, self.key.key()) {
            log::warn!(
                key = %self.key.key(),
                "a cancelled upsert seems to be stuck on MongoDB, so this client's next upserts \
                 under the key wait for it, for at most 120 s; look for an open transaction that \
                 has inserted the document, or for a very slow server"
            );
        }
    }
}

impl Drop for GateKeeper {
    fn drop(&mut self) {
        let mut all = GATES.lock();
        let Some(gates) = all.get_mut(&self.key) else { return };

        gates.retain(|other| !Arc::ptr_eq(other, &self.gate));
        if gates.is_empty() {
            all.remove(&self.key);
        }
    }
}

/// Waits at the gates that the session's client has closed under this lock's key.
pub(super) async fn wait(lock: &LockGuard, session: &mut ClientSession) {
    let gates = GATES.lock().get(&key_of(lock)).cloned().unwrap_or_default();
    let driver = &lock.manager().driver;

    for gate in gates {
        if is_session_of(&gate.client, session, driver) {
            gate.wait(driver).await;
        }
    }
}

impl Gate {
    async fn wait(&self, driver: &Driver) {
        let mut closed_until = self.closed_until.clone();

        loop {
            let opens_at = *closed_until.borrow_and_update();
            let Some(Ok(())) = driver.within(opens_at, closed_until.changed()).await else {
                return;
            };
        }
    }
}

fn key_of(lock: &LockGuard) -> StoredKey {
    lock.manager().namespace.qualify(lock.key())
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
