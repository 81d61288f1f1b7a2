//! Locks on Redis.
//!
//! [`route`] finds the server, [`node`] talks to it, and [`wire`] is the format of what they exchange.

mod node;
#[cfg(test)]
pub(crate) mod replay;
mod route;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

use std::{fmt, future::poll_fn, sync::Arc};

use redis::{Cmd, Value};
use tokio::sync::mpsc;

pub use self::node::credentials::Credentials;
#[cfg(feature = "tls-no-provider")]
pub use self::node::tls_config::TlsConfig;
pub(crate) use self::node::{credentials::CredentialsProvider, settings::RedisSettings};
use self::{
    node::{
        failure::unexpected,
        link::{Link, Priority},
        server::Server,
    },
    route::{sentinel::Sentinels, url},
    wire::{call::Call, reply},
};
use crate::{
    driver::Driver,
    protocol::messages::{Adoption, Extended, Extension},
    store::{
        Acquisition, Batches, BoxFuture, Deadline, Event, FoundRecord, LocalStore, Pushes, Release,
        Response, Store,
    },
    types::{
        error::{BackendError, BackendErrorKind},
        fence::FencingToken,
        key::LockKey,
        owner::TokenSource,
    },
    util::{clock::Instant, mutex::Mutex},
};
#[cfg(feature = "serde")]
use crate::{
    store::values::{StoredValue, ValueName},
    types::owner::OwnerToken,
};

pub(crate) struct RedisStore {
    link: Arc<Link>,
    sentinels: Option<Arc<Sentinels>>,
    driver: Arc<Driver>,
    events: Mutex<mpsc::UnboundedReceiver<Event>>,
}

impl RedisStore {
    /// Reads the URL. The first request connects.
    pub(crate) fn new(
        url: &str,
        settings: RedisSettings,
        driver: Arc<Driver>,
        tokens: Arc<TokenSource>,
    ) -> Result<Self, BackendError> {
        let (endpoint, sentinels) = url::parse(url, &settings)?;
        let (sender, events) = mpsc::unbounded_channel();
        let link = Link::new(Server::new(endpoint, settings, tokens), Arc::clone(&driver), sender);
        Ok(Self { link: Arc::new(link), sentinels, driver, events: Mutex::new(events) })
    }

    /// Connects, and checks that the server can hold locks.
    pub(crate) async fn check(&self, give_up: Instant) -> Result<(), BackendError> {
        self.link.check(give_up).await
    }

    /// Sends an operator's command.
    pub(crate) async fn command(
        &self,
        command: Cmd,
        give_up: Instant,
    ) -> Result<Value, BackendError> {
        self.call(Call::plain(command), give_up).await
    }

    /// Returns each sentinel's address, and its reply to `SENTINEL <question> <service>`.
    pub(crate) async fn ask_sentinels(
        &self,
        question: &str,
    ) -> Vec<(String, Result<Value, BackendError>)> {
        match &self.sentinels {
            Some(sentinels) => sentinels.ask_each(question, &self.driver).await,
            None => Vec::new(),
        }
    }

    /// Subscribes, and returns whether that worked.
    pub(crate) async fn receives_pushes(&self, give_up: Instant) -> Result<bool, BackendError> {
        self.link.connect(give_up).await?;
        self.link.watch();
        while self.pushes() == Pushes::Possible && Instant::now() < give_up {
            self.driver.sleep_until(Instant::now() + std::time::Duration::from_millis(1)).await;
        }
        Ok(self.pushes() == Pushes::Live)
    }

    async fn call(&self, call: Call, give_up: Instant) -> Result<Value, BackendError> {
        Ok(self.link.call(call, Priority::Acquisition, give_up).await?.value)
    }
}

impl Store for RedisStore {
    fn local(&self) -> Option<&dyn LocalStore> {
        None
    }

    fn acquire(&self, acquisitions: &[Arc<dyn Acquisition>]) {
        self.link.acquire(acquisitions);
    }

    fn release(&self, releases: &[Arc<dyn Release>]) {
        self.link.release(releases);
    }

    fn supports_set(&self, keys: &[LockKey]) -> bool {
        self.link.supports_set(keys.iter())
    }

    fn leases_per_request(&self) -> usize {
        self.link.server.capabilities.sharding.leases_per_script()
    }

    fn extend<'a>(
        &'a self,
        leases: &'a [Extension],
        deadline: Deadline<'a>,
    ) -> Response<'a, (Instant, Vec<Extended>)> {
        Box::pin(self.link.extend(leases, deadline))
    }

    fn adopt<'a>(
        &'a self,
        adoption: &'a Adoption,
        give_up: Instant,
    ) -> Response<'a, Option<(FencingToken, Instant)>> {
        Box::pin(self.link.adopt(adoption, give_up))
    }

    fn find<'a>(&'a self, key: &'a LockKey, give_up: Instant) -> Response<'a, Option<FoundRecord>> {
        Box::pin(async move {
            match self.call(Call::find(key), give_up).await? {
                Value::Nil => Ok(None),
                value => reply::read_record(&value).map(Some).ok_or_else(|| unexpected(&value)),
            }
        })
    }

    fn force_release<'a>(
        &'a self,
        key: &'a LockKey,
        token: &'a [u8],
        give_up: Instant,
    ) -> Response<'a, Option<FencingToken>> {
        Box::pin(async move {
            let call = Call::force(key, token, self.link.server.settings.fence_lifetime);
            let reply = self.link.call(call, Priority::Release, give_up).await?;
            match reply.value {
                // The first attempt may have taken the lock away.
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

    #[cfg(feature = "serde")]
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        aged: bool,
        give_up: Instant,
    ) -> Response<'a, Option<StoredValue>> {
        Box::pin(async move {
            match self.call(Call::recorded(name, aged), give_up).await? {
                Value::Nil => Ok(None),
                value => reply::read_value(value).map(Some).map_err(|value| unexpected(&value)),
            }
        })
    }

    #[cfg(feature = "serde")]
    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        lasts: std::time::Duration,
        give_up: Instant,
    ) -> Response<'a, bool> {
        Box::pin(async move {
            match self.call(Call::record(name, token, text, lasts), give_up).await? {
                Value::Int(recorded) => Ok(recorded == 1),
                other => Err(unexpected(&other)),
            }
        })
    }

    fn watch(&self) {
        self.link.watch();
    }

    fn pushes(&self) -> Pushes {
        self.link.pushes()
    }

    fn next_event(&self) -> BoxFuture<'_, Event> {
        // The link has a sender, so the channel never ends.
        Box::pin(poll_fn(|context| {
            self.events.lock().poll_recv(context).map(|event| event.unwrap_or(Event::Reconnected))
        }))
    }

    fn connections(&self) -> usize {
        self.link.server.connections()
    }

    fn batches(&self) -> Batches {
        self.link.batches()
    }

    fn server(&self) -> &str {
        self.link.server.name()
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore").field("server", &self.server()).finish_non_exhaustive()
    }
}
