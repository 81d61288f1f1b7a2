//! Locks on a majority of independent servers: Redlock, with fencing tokens. See
//! `docs/internals/protocol.md#a-quorum`.
//!
//! Each [vote](vote) or [renewal](renewal) is a server's promise to admit no other owner token
//! until the lease ends. A server either remembers its promises, or [stays out](admission) after a
//! restart until they have expired. Any two majorities share a server, so two holders cannot
//! coexist.
//!
//! An owner token is used for one attempt only. Its [ballot](ballot) records which servers may have
//! it, and nothing is [released](release) or taken back before the token has ended. There is no
//! waiting list, so waiters poll.

mod admission;
mod backlog;
mod ballot;
mod holder;
mod members;
mod presence;
mod raise;
mod release;
mod renewal;
mod round;
mod vote;

use std::{
    fmt,
    future::{poll_fn, ready},
    sync::Arc,
    time::Duration,
};

use tokio::sync::mpsc;

use self::{backlog::Backlog, ballot::Ballots, members::Members};
use super::{
    Deployment, RedisStore, ServerHandle, node::settings::RedisSettings,
    route::quorum_url::QuorumServers,
};
use crate::{
    driver::Driver,
    protocol::{
        effects::Waiting,
        messages::{AcquireError, Extended, Extension, Fate},
    },
    store::{
        Acquisition, Backend, Batches, BoxFuture, Capabilities, Deadline, Event, FoundRecord,
        Operator, Pushes, Release, Response, Status, Store,
    },
    types::{
        error::BackendError,
        fence::FencingToken,
        kind::Lane,
        namespace::StoredKey,
        owner::{SilenceReason, TokenSource},
    },
    util::{clock::Instant, mutex::Mutex, slot::Slot},
};

pub(crate) struct QuorumStore {
    quorum: Arc<Quorum>,
    events: Mutex<mpsc::UnboundedReceiver<Event>>,
    longest_lease: Option<Duration>,
}

/// What the store shares with its tasks on the driver.
struct Quorum {
    members: Members,
    backlog: Mutex<Backlog>,
    /// The ballots of the owner tokens that hold a lock.
    held: Ballots,
    settings: RedisSettings,
    driver: Arc<Driver>,
}

impl QuorumStore {
    /// The first request connects.
    pub(crate) fn new(
        servers: QuorumServers,
        settings: RedisSettings,
        driver: Arc<Driver>,
        tokens: Arc<TokenSource>,
    ) -> Self {
        tokens.set_silent(SilenceReason::Store, true);
        let longest_lease = Some(servers.restart_wait).filter(|wait| !wait.is_zero());

        let (sender, events) = mpsc::unbounded_channel();
        let members = Members::new(servers, &settings, &driver, tokens, sender);
        let quorum = Quorum {
            members,
            backlog: Mutex::default(),
            held: Ballots::default(),
            settings,
            driver,
        };

        Self { quorum: Arc::new(quorum), events: Mutex::new(events), longest_lease }
    }
}

impl Deployment for QuorumStore {
    fn into_backend(self: Arc<Self>) -> Backend {
        let capabilities = Capabilities {
            waiting: Waiting::Polled,
            longest_lease: self.longest_lease,
            ignores_retain: Some(
                "`retain` has no effect on a quorum, since no other process could demand the lock",
            ),
            refuses_fair: Some("a quorum has no waiting list, so remove `fair`"),
        };

        Backend {
            name: self.quorum.members.name.clone(),
            capabilities,
            local: None,
            operator: self.clone(),
            tickets: Err(BackendError::not_on_quorum("tickets")),
            #[cfg(feature = "serde")]
            values: Err(BackendError::not_on_quorum("recorded single flights")),
            #[cfg(feature = "serde")]
            groups: Some(Err(BackendError::not_on_quorum("`fleet`"))),
            store: self,
        }
    }

    fn check(&self, give_up: Instant) -> Response<'_, ()> {
        Box::pin(self.quorum.members.connect(&self.quorum.driver, give_up))
    }

    fn check_eviction(&self, _: Instant) -> Response<'_, ()> {
        let members = &self.quorum.members;
        let check = |server: usize| {
            let checked = members.links[server].server.capabilities.check_eviction();
            checked.map_err(|error| members.locate(server, error))
        };

        Box::pin(ready((0..members.len()).try_for_each(check)))
    }

    /// The connections are new, and do not wait out a restart.
    fn handles(&self, _: Instant) -> BoxFuture<'_, (Vec<ServerHandle>, Option<BackendError>)> {
        let links = self.quorum.members.unchecked_links(&self.quorum.driver);
        let handles = links.map(|link| ServerHandle { link, nodes: None, is_replica: false });
        Box::pin(ready((handles.collect(), None)))
    }

    fn single(&self) -> Option<&RedisStore> {
        None
    }
}

impl Store for QuorumStore {
    fn acquire(&self, acquisitions: &[Arc<dyn Acquisition>]) {
        for acquisition in acquisitions.iter().cloned() {
            let feature = match acquisition.request().token.lane() {
                Lane::Exclusive => {
                    self.quorum.submit(acquisition);
                    continue;
                }
                Lane::Read => "read locks",
                // Three callers could each get two of three votes for two permits.
                Lane::Permit => "permits",
            };

            if acquisition.progress().begin(Instant::now()) {
                let error = BackendError::not_on_quorum(feature);
                acquisition.complete(Err(AcquireError { error, fate: Fate::NotExecuted }));
            }
        }
    }

    fn release(&self, releases: &[Arc<dyn Release>]) {
        for release in releases {
            self.quorum.release(release);
        }
    }

    fn supports_set(&self, _: &mut dyn Iterator<Item = StoredKey>) -> bool {
        false
    }

    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        deadline: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)> {
        Box::pin(async move {
            let quorum = Arc::clone(&self.quorum);
            let leases = leases.to_vec();
            let started = Instant::now();
            let result = Arc::new(Slot::default());
            let give_up = deadline.overdue;

            // The task outlives this future, since the replies of a minority still lead to repairs.
            self.quorum.driver.spawn({
                let result = Arc::clone(&result);
                async move { quorum.extend(&leases, give_up, &result).await }
            });

            Ok((started, result.take().await?))
        })
    }

    fn ping(&self, give_up: Instant) -> Response<'_, ()> {
        Box::pin(async move { self.extend(&[], Deadline::at(give_up)).await.map(drop) })
    }

    /// Its errors already name their servers.
    fn locate(&self, _: &StoredKey, error: BackendError) -> BackendError {
        error
    }

    fn why_paused(&self) -> Option<BackendError> {
        None
    }

    fn node(&self, _: &StoredKey) -> String {
        String::new()
    }

    fn watch(&self, _: &StoredKey) {}

    fn status(&self) -> Status {
        let servers = self.quorum.members.links.iter().map(|link| &link.server);
        let limits = servers.clone().map(|server| server.capabilities.sharding.leases_per_script());

        Status {
            leases_per_request: limits.min().unwrap_or(1),
            connections: servers.map(|server| server.connections()).sum(),
            batches: Batches::default(),
        }
    }

    fn pushes(&self, _: &StoredKey) -> Pushes {
        Pushes::Unavailable
    }

    fn next_event(&self) -> BoxFuture<'_, Event> {
        // The links have senders, so the channel never ends.
        Box::pin(poll_fn(|context| {
            self.events.lock().poll_recv(context).map(|event| event.unwrap_or(Event::Reconnected))
        }))
    }
}

impl Operator for QuorumStore {
    fn find<'a>(
        &'a self,
        key: &'a StoredKey,
        give_up: Instant,
    ) -> Response<'a, Option<FoundRecord>> {
        Box::pin(self.quorum.find(key, give_up))
    }

    fn force_release<'a>(
        &'a self,
        key: &'a StoredKey,
        record: &'a [u8],
        _: Instant,
    ) -> Response<'a, Option<FencingToken>> {
        Box::pin(self.quorum.force_release(key, record))
    }
}

impl fmt::Debug for QuorumStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuorumStore")
            .field("servers", &self.quorum.members.name)
            .finish_non_exhaustive()
    }
}
