//! What flights know of failing servers.
//!
//! Repeatable flights do not wait for a server that is down. A flight reports the failure of its request. From then on, a task on the driver probes that
//! server until it responds, so no caller has to wait to find out whether the outage has ended. The
//! nodes of a cluster count separately, since the others still have their recorded values.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    driver::Driver,
    store::Backend,
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
        namespace::StoredKey,
    },
    util::{clock::Instant, mutex::Mutex},
};

/// The pause between two probes. With a longer one, flights do without a server that has recovered
/// for longer.
const PROBE_PAUSE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Outages {
    /// Each of these has a task that probes it.
    nodes: Arc<Mutex<BTreeSet<String>>>,
    /// The errors of the flights that keep their locks only to retry the write of a value. A timeout
    /// behind such a holder is due to the outage, and is no contention.
    pub(crate) failed_writes: Mutex<BTreeMap<LockKey, BackendError>>,
}

impl Outages {
    /// Whether the server of `key` is known to be down.
    pub(crate) fn affects(&self, backend: &Backend, key: impl FnOnce() -> StoredKey) -> bool {
        let is_any_down = !self.nodes.lock().is_empty();
        if !is_any_down {
            return false;
        }

        let node = backend.store.node(&key());
        self.nodes.lock().contains(&node)
    }

    /// Notes that the server of `key` is down. Each probe may take `attempt`.
    pub(crate) fn begin(
        &self,
        backend: &Backend,
        driver: &Arc<Driver>,
        key: StoredKey,
        attempt: Duration,
    ) {
        let node = backend.store.node(&key);
        if !self.nodes.lock().insert(node.clone()) {
            return;
        }

        let nodes = Arc::clone(&self.nodes);
        let operator = Arc::clone(&backend.operator);
        let timers = Arc::clone(driver);

        // A ping would not do, since it goes to any node of a cluster.
        driver.spawn_background(async move {
            while let Err(error) = operator.find(&key, Instant::now() + attempt).await
                && is_outage(&error)
            {
                timers.sleep_until(Instant::now() + PROBE_PAUSE).await;
            }
            nodes.lock().remove(&node);
        });
    }
}

/// Whether a failure is likely to end soon. A server that is full or overloaded may stay so, and
/// waiting for it would then delay each call.
pub(crate) fn is_outage(error: &BackendError) -> bool {
    use BackendErrorKind::{OutOfMemory, Overloaded};

    error.is_transient() && !matches!(error.kind(), OutOfMemory | Overloaded)
}
