//! Keeps the session of a cancelled write until the server has ended that write.
//!
//! The cleanup sends a probe, which is a newer write that matches nothing. Its success shows that
//! the session is free, and the server then rejects the cancelled write if that is still on its way.
//! If the probe times out, the cleanup kills the session and tries again. A kill does not end an
//! upsert that waits to insert, so its session is free only after that wait. Until then, each probe
//! that times out keeps the upsert's [gate](super::gate) closed.

use std::{future::pending, sync::Arc, time::Duration};

use mongodb::{
    ClientSession, Collection,
    bson::{Document, doc},
    error::{Error, ErrorKind, Result},
    options::WriteConcern,
};
use tokio::{sync::Semaphore, task::JoinHandle};

use super::gate::GateKeeper;
use crate::{
    api::guard::LockGuard,
    driver::{Driver, race},
    engine::manager_core::Core,
    fenced::outage::{is_temporary, is_timeout},
    util::clock::Instant,
};

/// The probes before and after the first kill are short. Otherwise cancelled updates would pile up
/// on the server while they wait for their kills. An even shorter probe would kill more sessions
/// whose writes are about to end.
const SHORT_PROBES: u32 = 2;
const SHORT_PROBE: Duration = Duration::from_millis(100);
/// If every write takes longer than this, all probes time out, and a gate stays closed in error. A
/// longer probe would need a longer silence before a gate opens.
const LONG_PROBE: Duration = Duration::from_secs(2);
/// A long probe occupies a connection while it waits, and the driver's default pool has ten. More
/// would starve the user's requests, and with fewer, more cleanups poll.
static LONG_PROBES: Semaphore = Semaphore::const_new(4);
/// While all long probes are taken, a cleanup polls with probes of this length. Longer ones fill
/// the pool, and shorter ones time out on a free session of a slow server.
const POLL: Duration = Duration::from_millis(25);

/// The time that a probe gets for its connection and its round trip. It doubles on a slow server.
/// With less, healthy probes are abandoned. With more, a lost probe delays the cleanup for longer.
const FIRST_MARGIN: Duration = Duration::from_secs(1);
const LONGEST_MARGIN: Duration = Duration::from_secs(4);

/// The least time from one probe to the next, which doubles. Shorter intervals send more probes,
/// and longer ones keep the gate closed after the upsert has ended.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
const LONGEST_INTERVAL: Duration = Duration::from_secs(1);
/// How often a probe without a time limit keeps its gate closed. It must stay well below the gate's
/// `LONGEST_SILENCE`, or upserts would slip through. A shorter time only takes more timers.
const HEARTBEAT: Duration = Duration::from_secs(1);
/// The next probe waits this long for a kill, whose server may no longer be the primary. With less,
/// the probe may come before the kill. With more, a lost kill delays it.
const KILL_WAIT: Duration = Duration::from_millis(250);
/// A write waits longest for a dead process's transaction, which by default ends within 90 s.
/// An earlier end could return a busy session to the pool. A later one keeps a gate closed for
/// longer if it is closed in error.
const LONGEST_CLEANUP: Duration = Duration::from_mins(2);

pub(super) struct Cleanup {
    /// Its thread times the waits, since the caller's runtime may have no timer.
    manager: Arc<Core>,
    probe: Probe,
    killer: Killer,
    /// Only an upsert has one.
    gate: Option<GateKeeper>,
}

impl Cleanup {
    pub(super) fn new(
        lock: &LockGuard,
        session: ClientSession,
        documents: Collection<Document>,
        filter: &Document,
        gate: Option<GateKeeper>,
    ) -> Self {
        let no_document = doc! { "$and": [filter, { "_id": { "$exists": false } }] };

        Self {
            manager: Arc::clone(lock.manager()),
            probe: Probe { session, documents, no_document, has_time_limit: true },
            killer: Killer::default(),
            gate,
        }
    }

    pub(super) async fn run(mut self) {
        let driver = Arc::clone(&self.manager.driver);
        let due = Instant::now() + LONGEST_CLEANUP;

        driver.within(due, self.wait_until_free()).await;
        self.gate = None;

        // A late kill would interrupt the session's next user.
        driver.within(due, self.killer.wait_for_reply()).await;
        if self.killer.has_unknown_outcome {
            driver.sleep_until(due).await;
        }
    }

    async fn wait_until_free(&mut self) {
        let mut margin = FIRST_MARGIN;
        let mut interval = FIRST_INTERVAL;

        for probes in 0.. {
            let next_probe = Instant::now() + interval;

            match self.send_probe(probes < SHORT_PROBES, margin).await {
                Some(Ok(())) => return,
                Some(Err(error)) if matches!(*error.kind, ErrorKind::Shutdown) => return,
                Some(Err(error)) if is_timeout(&error) => {
                    if let Some(gate) = &mut self.gate {
                        gate.keep_closed(&self.manager.driver);
                    }
                    self.kill().await;
                }
                Some(Err(error)) if is_temporary(&error) => {}
                Some(Err(_)) if self.probe.has_time_limit => self.probe.has_time_limit = false,
                // No probe is allowed, as for a user who may only insert.
                Some(Err(_)) => return self.kill().await,
                None => {
                    margin = LONGEST_MARGIN.min(margin * 2);
                    self.kill().await;
                }
            }

            self.manager.driver.sleep_until(next_probe).await;
            interval = LONGEST_INTERVAL.min(interval * 2);
        }
    }

    /// Returns `None` if the reply is late.
    async fn send_probe(&mut self, is_short: bool, margin: Duration) -> Option<Result<()>> {
        let permit = if is_short { None } else { LONG_PROBES.try_acquire().ok() };
        let limit = match permit {
            Some(_) => LONG_PROBE,
            None if is_short => SHORT_PROBE,
            None => POLL,
        };

        let driver = &*self.manager.driver;
        let overdue = Instant::now() + limit + margin;
        if self.probe.has_time_limit {
            return driver.within(overdue, self.probe.send(limit)).await;
        }

        // Without a kill or a time limit, each abandoned probe would stay on the server.
        let overdue = if self.killer.is_refused { Instant::FAR } else { overdue };
        let probing = race(self.probe.send(limit), keep_closed(self.gate.as_mut(), driver));
        driver.within(overdue, probing).await.flatten()
    }

    async fn kill(&mut self) {
        self.killer.send(&self.probe.session);

        let due = Instant::now() + KILL_WAIT;
        self.manager.driver.within(due, self.killer.wait_for_reply()).await;
    }
}

/// Runs beside a probe without a time limit. Such a probe gets no reply while the upsert is stuck,
/// so the gate must not take that silence as a reason to open. Never returns.
async fn keep_closed(gate: Option<&mut GateKeeper>, driver: &Driver) {
    let Some(gate) = gate else { return pending().await };

    loop {
        driver.sleep_until(Instant::now() + HEARTBEAT).await;
        gate.keep_closed(driver);
    }
}

struct Probe {
    session: ClientSession,
    documents: Collection<Document>,
    /// A filter that leads to the shards of the cancelled write, and matches nothing there.
    no_document: Document,
    /// The driver offers a time limit only for `findAndModify`. That command is refused to a user
    /// who may not read, and before MongoDB 8 to a filter without the shard key.
    has_time_limit: bool,
}

impl Probe {
    async fn send(&mut self, limit: Duration) -> Result<()> {
        let filter = self.no_document.clone();
        let no_change = doc! { "$setOnInsert": { "cache_lock": 0 } };
        let primary_only = WriteConcern::nodes(1);

        if self.has_time_limit {
            let probe = self.documents.find_one_and_update(filter, no_change).max_time(limit);
            probe.write_concern(primary_only).session(&mut self.session).await.map(drop)
        } else {
            let probe = self.documents.update_one(filter, no_change);
            probe.write_concern(primary_only).session(&mut self.session).await.map(drop)
        }
    }
}

/// Sends one `killSessions` at a time.
#[derive(Default)]
struct Killer {
    request: Option<JoinHandle<Option<Error>>>,
    is_refused: bool,
    has_unknown_outcome: bool,
}

impl Killer {
    fn send(&mut self, session: &ClientSession) {
        if self.is_refused || self.request.is_some() {
            return;
        }

        // An empty list would kill all of the user's sessions.
        let command = doc! { "killSessions": [session.id()] };
        let admin = session.client().database("admin");
        self.request = Some(tokio::spawn(async move { admin.run_command(command).await.err() }));
    }

    /// It is safe to cancel.
    async fn wait_for_reply(&mut self) {
        let Some(request) = &mut self.request else { return };
        let reply = request.await;
        self.request = None;

        match reply {
            Ok(None) => {}
            // Even an error reply may mean that the router has had no reply from a shard.
            Ok(Some(error)) if is_temporary(&error) => self.has_unknown_outcome = true,
            Ok(Some(_)) | Err(_) => self.is_refused = true,
        }
    }
}

impl Drop for Killer {
    /// A request without a reply keeps a session of its own, for which `Client::shutdown` waits.
    fn drop(&mut self) {
        if let Some(request) = &self.request {
            request.abort();
        }
    }
}
