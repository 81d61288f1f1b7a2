//! Locks on a majority of independent servers: Redlock, with fencing tokens. See `docs/protocol.md#a-quorum`.
//!
//! Each [vote](vote) or [renewal](renewal) is a server's promise to admit no other owner token until the lease ends. A server either
//! remembers its promises, or [stays out](admission) after a restart until they have expired. Any two majorities share a server, so
//! two holders cannot coexist.
//!
//! An owner token is used for one attempt only. Its [ballot](ballot) records which servers may have it, and nothing is
//! [released](release) or taken back before the token has ended. There is no waiting list, so waiters poll.

mod admission;
mod backlog;
mod ballot;
mod holder;
mod members;
mod presence;
mod release;
mod renewal;
mod vote;

use std::{
    fmt,
    future::{poll_fn, ready},
    sync::Arc,
};

use tokio::sync::mpsc;

use self::{backlog::Backlog, ballot::Ballots, members::Members};
use super::{ServerHandle, node::settings::RedisSettings, route::quorum_url::QuorumServers};
use crate::{
    driver::Driver,
    protocol::messages::{AcquireError, Adoption, Extended, Extension, Fate},
    store::{
        Acquisition, BoxFuture, Deadline, Event, FoundRecord, LocalStore, Pushes, Release,
        Response, Store,
    },
    types::{
        error::BackendError,
        fence::FencingToken,
        key::LockKey,
        kind::Lane,
        owner::{SilenceReason, TokenSource},
    },
    util::{clock::Instant, mutex::Mutex, slot::Slot},
};
#[cfg(feature = "serde")]
use crate::{
    store::values::{StoredValue, ValueName},
    types::owner::OwnerToken,
};

pub(crate) struct QuorumStore {
    quorum: Arc<Quorum>,
    events: Mutex<mpsc::UnboundedReceiver<Event>>,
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
        tokens.set_silent(SilenceReason::Quorum, true);
        let (sender, events) = mpsc::unbounded_channel();
        let members = Members::new(servers, &settings, &driver, tokens, sender);
        let quorum = Quorum {
            members,
            backlog: Mutex::default(),
            held: Ballots::default(),
            settings,
            driver,
        };
        Self { quorum: Arc::new(quorum), events: Mutex::new(events) }
    }

    /// Connects, and checks that the servers can form a quorum.
    pub(crate) async fn check(&self, give_up: Instant) -> Result<(), BackendError> {
        self.quorum.members.connect(&self.quorum.driver, give_up).await
    }

    /// Each server, over a new connection that does not wait out a restart.
    pub(crate) fn servers(&self) -> Vec<ServerHandle> {
        let links = self.quorum.members.unchecked_links(&self.quorum.driver);
        links.map(|link| ServerHandle { link, nodes: None, is_replica: false }).collect()
    }
}

impl Store for QuorumStore {
    fn local(&self) -> Option<&dyn LocalStore> {
        None
    }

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
        releases.iter().for_each(|release| self.quorum.release(release));
    }

    fn supports_set(&self, _: &[LockKey]) -> bool {
        false
    }

    fn leases_per_request(&self) -> usize {
        let each = self
            .quorum
            .members
            .links
            .iter()
            .map(|link| link.server.capabilities.sharding.leases_per_script());
        each.min().unwrap_or(1)
    }

    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        deadline: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)> {
        Box::pin(async move {
            let (quorum, leases) = (Arc::clone(&self.quorum), leases.to_vec());
            let (started, result, give_up) =
                (Instant::now(), Arc::new(Slot::default()), deadline.overdue);
            // The task outlives this future, since the replies of a minority still lead to repairs.
            self.quorum.driver.spawn({
                let result = Arc::clone(&result);
                async move { quorum.extend(&leases, give_up, &result).await }
            });
            Ok((started, result.take().await?))
        })
    }

    fn adopt<'a>(
        &'a self,
        _: &'a Adoption,
        _: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>> {
        unsupported("tickets")
    }

    fn find<'a>(&'a self, key: &'a LockKey, give_up: Instant) -> Response<'a, Option<FoundRecord>> {
        Box::pin(self.quorum.find(key, give_up))
    }

    fn force_release<'a>(
        &'a self,
        _: &'a LockKey,
        _: &'a [u8],
        _: Instant,
    ) -> Response<'a, Option<FencingToken>> {
        unsupported("`force_release`")
    }

    #[cfg(feature = "serde")]
    fn recorded<'a>(&'a self, _: &'a ValueName, _: Instant) -> Response<'a, Option<StoredValue>> {
        unsupported("recorded single flights")
    }

    #[cfg(feature = "serde")]
    fn record<'a>(
        &'a self,
        _: &'a ValueName,
        _: &'a OwnerToken,
        _: &'a str,
        _: std::time::Duration,
        _: Instant,
    ) -> Response<'a, bool> {
        unsupported("recorded single flights")
    }

    fn pushes(&self, _: &LockKey) -> Pushes {
        Pushes::Unavailable
    }

    fn next_event(&self) -> BoxFuture<'_, Event> {
        // The links have senders, so the channel never ends.
        Box::pin(poll_fn(|context| {
            self.events.lock().poll_recv(context).map(|event| event.unwrap_or(Event::Reconnected))
        }))
    }

    fn connections(&self) -> usize {
        self.quorum.members.links.iter().map(|link| link.server.connections()).sum()
    }

    fn server(&self) -> &str {
        &self.quorum.members.name
    }
}

fn unsupported<'a, T: Send + 'a>(feature: &str) -> Response<'a, T> {
    Box::pin(ready(Err(BackendError::not_on_quorum(feature))))
}

impl fmt::Debug for QuorumStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuorumStore").field("servers", &self.server()).finish_non_exhaustive()
    }
}
