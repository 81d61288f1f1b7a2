//! Locks on Redis.
//!
//! [`route`] finds the server, [`node`] talks to it, and [`wire`] is the format of what they
//! exchange. [`quorum`] is a separate store on several independent servers.

#[cfg(feature = "serde")]
mod groups;
mod handle;
mod node;
mod quorum;
mod route;
#[cfg(test)]
mod tests;
#[cfg(feature = "serde")]
mod values;
pub(crate) mod wire;

use std::{borrow::Cow, fmt, future::poll_fn, slice, sync::Arc};

use redis::{Cmd, Value};
use tokio::sync::mpsc;

#[cfg(feature = "tls-no-provider")]
pub use self::node::tls_config::TlsConfig;
pub(crate) use self::node::{credentials::CredentialsProvider, settings::RedisSettings};
pub use self::{handle::ServerHandle, node::credentials::Credentials};
use self::{
    node::{
        failure::unexpected,
        link::{Link, Priority},
        server::Server,
    },
    route::{nodes::Nodes, sentinel::Sentinels, url::Parsed},
    wire::call::Call,
};
pub(crate) use self::{
    quorum::QuorumStore,
    route::target::{Servers, Target},
};
use crate::{
    driver::Driver,
    protocol::messages::{Adoption, Extended, Extension},
    store::{
        Acquisition, Backend, BoxFuture, Capabilities, Deadline, Event, FoundRecord, Operator,
        Pushes, Release, Response, Status, Store, Tickets,
    },
    types::{
        error::{BackendError, BackendErrorKind},
        fence::FencingToken,
        namespace::StoredKey,
        owner::{TokenSource, is_vote},
    },
    util::{clock::Instant, mutex::Mutex},
};

/// The Redis servers of a manager, for `connect` and the `cache-lock` command.
pub(crate) trait Deployment: Send + Sync {
    fn into_backend(self: Arc<Self>) -> Backend;

    /// Connects, and checks that the servers can hold locks.
    fn check(&self, give_up: Instant) -> Response<'_, ()>;

    /// Fails if a server evicts held locks, or hides its policy from the user. It follows `check`.
    fn check_eviction(&self, give_up: Instant) -> Response<'_, ()>;

    /// Each server. If some are not known, also returns why.
    fn handles(&self, give_up: Instant)
    -> BoxFuture<'_, (Vec<ServerHandle>, Option<BackendError>)>;

    /// The store, if each key is on a single primary.
    fn single(&self) -> Option<&RedisStore>;
}

pub(crate) struct RedisStore {
    nodes: Arc<Nodes>,
    sentinels: Option<Arc<Sentinels>>,
    driver: Arc<Driver>,
    events: Mutex<mpsc::UnboundedReceiver<Event>>,
    #[cfg(feature = "serde")]
    reads: values::Reads,
}

impl RedisStore {
    /// The first request connects.
    pub(crate) fn new(
        parsed: Parsed,
        settings: RedisSettings,
        driver: Arc<Driver>,
        tokens: Arc<TokenSource>,
    ) -> Self {
        let Parsed { endpoint, sentinels, seeds } = parsed;
        let (sender, events) = mpsc::unbounded_channel();
        let server = Server::new(endpoint, settings, tokens);
        let nodes = Nodes::new(server, seeds, Arc::clone(&driver), sender);

        Self {
            nodes,
            sentinels,
            driver,
            events: Mutex::new(events),
            #[cfg(feature = "serde")]
            reads: values::Reads::default(),
        }
    }

    /// Sends an operator's command to any primary.
    pub(crate) async fn command(
        &self,
        command: Cmd,
        give_up: Instant,
    ) -> Result<Value, BackendError> {
        let link = self.nodes.any();
        let reply = link.call(Call::plain(command), Priority::Acquisition, give_up).await?;
        Ok(reply.value)
    }

    /// Returns each sentinel's address, and its reply to `SENTINEL <command> <service>`.
    pub(crate) async fn query_sentinels(
        &self,
        command: &str,
    ) -> Vec<(String, Result<Value, BackendError>)> {
        match &self.sentinels {
            Some(sentinels) => sentinels.query_each(command, &self.driver).await,
            None => Vec::new(),
        }
    }

    /// Subscribes, and returns whether that worked.
    pub(crate) async fn receives_pushes(&self, give_up: Instant) -> Result<bool, BackendError> {
        let link = self.nodes.any();
        link.connect(give_up).await?;
        link.watch();

        while link.pushes() == Pushes::Possible && Instant::now() < give_up {
            self.driver.sleep_until(Instant::now() + std::time::Duration::from_millis(1)).await;
        }

        Ok(link.pushes() == Pushes::Live)
    }

    fn link(&self, key: &StoredKey) -> Cow<'_, Arc<Link>> {
        self.nodes.link(key.as_str())
    }

    #[cfg(feature = "serde")]
    async fn call(
        &self,
        key: &StoredKey,
        call: Call,
        give_up: Instant,
    ) -> Result<Value, BackendError> {
        let priority = if call.bulk_bytes > 0 { Priority::Bulk } else { Priority::Acquisition };
        Ok(self.link(key).call(call, priority, give_up).await?.value)
    }
}

impl Deployment for RedisStore {
    fn into_backend(self: Arc<Self>) -> Backend {
        Backend {
            name: self.nodes.first.server.name().to_owned(),
            capabilities: Capabilities::default(),
            local: None,
            operator: self.clone(),
            tickets: Ok(self.clone()),
            #[cfg(feature = "serde")]
            values: Ok(self.clone()),
            #[cfg(feature = "serde")]
            groups: Some(Ok(self.clone())),
            store: self,
        }
    }

    fn check(&self, give_up: Instant) -> Response<'_, ()> {
        Box::pin(self.nodes.check(give_up))
    }

    fn check_eviction(&self, give_up: Instant) -> Response<'_, ()> {
        Box::pin(self.nodes.check_eviction(give_up))
    }

    fn handles(
        &self,
        give_up: Instant,
    ) -> BoxFuture<'_, (Vec<ServerHandle>, Option<BackendError>)> {
        Box::pin(async move {
            let ([primaries, replicas], error) = self.nodes.all(give_up).await;

            let handle = |link, is_replica| ServerHandle {
                link,
                nodes: Some(Arc::clone(&self.nodes)),
                is_replica,
            };
            let primaries = primaries.into_iter().map(|link| handle(link, false));
            let replicas = replicas.into_iter().map(|link| handle(link, true));

            (primaries.chain(replicas).collect(), error)
        })
    }

    fn single(&self) -> Option<&RedisStore> {
        Some(self)
    }
}

impl Store for RedisStore {
    fn acquire(&self, acquisitions: &[Arc<dyn Acquisition>]) {
        if let Some(first) = acquisitions.first() {
            self.link(&first.request().key).acquire(acquisitions);
        }
    }

    fn release(&self, releases: &[Arc<dyn Release>]) {
        let Some(first) = releases.first() else { return };

        let link = self.link(first.key());
        if releases.len() == 1 || link.supports_set(releases.iter().map(|one| one.key())) {
            return link.release(releases);
        }

        for release in releases {
            self.link(release.key()).release(slice::from_ref(release));
        }
    }

    fn supports_set(&self, keys: &mut dyn Iterator<Item = StoredKey>) -> bool {
        keys.next()
            .is_none_or(|first| self.link(&first).supports_set([first].into_iter().chain(keys)))
    }

    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        deadline: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)> {
        let link = leases.first().map_or_else(|| self.nodes.any(), |first| self.link(&first.key));
        Box::pin(async move { link.extend(leases, deadline).await })
    }

    fn ping(&self, give_up: Instant) -> Response<'_, ()> {
        Box::pin(async move { self.nodes.any().ping(give_up).await })
    }

    fn locate(&self, key: &StoredKey, error: BackendError) -> BackendError {
        self.link(key).locate(error)
    }

    fn why_paused(&self) -> Option<BackendError> {
        self.nodes.first.server.why_paused()
    }

    fn node(&self, key: &StoredKey) -> String {
        self.link(key).server.name().to_owned()
    }

    fn watch(&self, key: &StoredKey) {
        self.link(key).watch();
    }

    fn pushes(&self, key: &StoredKey) -> Pushes {
        self.link(key).pushes()
    }

    fn status(&self) -> Status {
        let first = &self.nodes.first;
        let sharding = &first.server.capabilities.sharding;
        let leases_per_request =
            if self.nodes.is_cluster() { 1 } else { sharding.leases_per_script() };

        Status {
            leases_per_request,
            connections: first.server.connections(),
            // The nodes of a cluster get no batches.
            batches: first.batches(),
        }
    }

    fn next_event(&self) -> BoxFuture<'_, Event> {
        // The link has a sender, so the channel never ends.
        Box::pin(poll_fn(|context| {
            self.events.lock().poll_recv(context).map(|event| event.unwrap_or(Event::Reconnected))
        }))
    }
}

impl Operator for RedisStore {
    fn find<'a>(
        &'a self,
        key: &'a StoredKey,
        give_up: Instant,
    ) -> Response<'a, Option<FoundRecord>> {
        Box::pin(async move { self.link(key).find(key, give_up).await })
    }

    fn force_release<'a>(
        &'a self,
        key: &'a StoredKey,
        token: &'a [u8],
        give_up: Instant,
    ) -> Response<'a, Option<FencingToken>> {
        Box::pin(async move {
            if str::from_utf8(token).is_ok_and(is_vote) {
                let message = "the lock is held on a quorum, and its holder would restore the record on this server; \
                               release it through the quorum's URL";
                return Err(BackendError::configuration(message));
            }

            let call = Call::force(key, token, self.nodes.first.server.settings.fence_lifetime);
            let reply = self.link(key).call(call, Priority::Release, give_up).await?;
            match reply.value {
                // The first attempt may already have released the lock.
                Value::Int(0) if reply.is_repeated => {
                    let message =
                        "the connection broke before the response arrived; the lock may be free";
                    Err(BackendError::new(BackendErrorKind::Timeout, message))
                }
                Value::Int(0) => Ok(None),
                Value::Int(number) => Ok(Some(FencingToken::new(number))),
                value => Err(unexpected(&value)),
            }
        })
    }
}

impl Tickets for RedisStore {
    fn adopt<'a>(
        &'a self,
        adoption: &'a Adoption,
        give_up: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>> {
        Box::pin(async move { self.link(&adoption.key).adopt(adoption, give_up).await })
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore")
            .field("server", &self.nodes.first.server.name())
            .finish_non_exhaustive()
    }
}
