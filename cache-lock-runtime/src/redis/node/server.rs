//! Opens connections to a server, wherever it is now. All of this runs on the driver.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use redis::{Cmd, ConnectionAddr, ErrorKind, ProtocolVersion, RedisError};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    address::Address,
    capabilities::{Capabilities, PROBE_KEY},
    connection::Connection,
    credentials::{self, Credentials},
    failure::{Failure, describe, is_denied, refusal},
    greeting,
    handshake::{self, Dialect, HandshakeError, Names, lacks_resp3, with_tls_hint},
    settings::RedisSettings,
};
use crate::{
    driver::race,
    redis::wire::call::Rights,
    store::{BoxFuture, Response},
    telemetry::metrics::{ConnectionMetrics, Counted},
    types::{
        error::{BackendError, BackendErrorKind},
        owner::{SilenceReason, TokenSource},
    },
};

/// After this many connections in a row were closed without a reply, the next one sends no `HELLO`.
/// With fewer, a restarting server is mistaken for a proxy that closes at `HELLO`. With more, each
/// connection to such a proxy takes longer.
const CLOSED_AT_HELLO: u32 = 2;

/// Knows which server is the primary.
pub(crate) trait Failover: Send + Sync {
    /// Waits until a primary is known, or until finding one has failed.
    fn primary(&self) -> Response<'_, Address>;

    /// Waits until another server is the primary.
    fn moved<'a>(&'a self, from: &'a Address) -> BoxFuture<'a, ()>;

    fn has_moved(&self, from: &Address) -> bool;

    /// Fails if a new connection does not lead to a primary. A cluster needs no such check, since a
    /// node that has become a replica redirects its requests.
    fn check<'a>(&'a self, _session: &'a mut Session) -> Response<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// A connection attempt to the primary has failed, or takes long.
    fn note_unusable(&self) {}

    /// The link sends its requests to this server from now on.
    fn note_serving(&self, _server: &Address) {}

    /// The error for an acquisition, while the link's server is being replaced.
    fn why_paused(&self) -> Option<BackendError> {
        None
    }

    /// Adds to a failed connection attempt why the primary may be out of date.
    fn explain(&self, error: BackendError) -> BackendError {
        error
    }

    /// Why [`primary`](Self::primary) is still waiting, if it is.
    fn why_unknown(&self) -> Option<BackendError> {
        None
    }
}

/// Decides whether a new connection may carry requests.
pub(crate) trait Admission: Send + Sync {
    fn check<'a>(&'a self, session: &'a mut Session, rights: Rights) -> Response<'a, ()>;

    /// An admitted connection has ended, or was set aside.
    fn closed(&self);

    /// A connection that was set aside is in use again.
    fn resumed(&self);

    /// Whether the latest connection, admitted or not, has found another `run_id` than this one.
    fn has_replaced(&self, run_id: &str) -> bool;
}

/// What a URL says about its server.
pub(crate) struct Endpoint {
    /// The URL without a password.
    pub(crate) name: String,
    /// With a `failover`, it supplies only the settings.
    pub(crate) address: Address,
    pub(crate) failover: Option<Arc<dyn Failover>>,
    /// Whether a proxy there routes keys to several servers.
    pub(crate) sharded: Option<bool>,
}

pub(crate) struct Server {
    pub(crate) endpoint: Endpoint,
    pub(crate) settings: RedisSettings,
    pub(crate) capabilities: Capabilities,
    pub(crate) admission: Option<Box<dyn Admission>>,
    pub(super) tokens: Arc<TokenSource>,
    pub(crate) metrics: ConnectionMetrics,
    /// The port has replied on some connection, so it speaks the protocol.
    pub(super) has_replied: AtomicBool,
    /// The bytes of values that its connection may have in flight, or 0 before the first reply.
    pub(crate) window: AtomicUsize,
    /// The last connection attempt is waiting for the credentials provider.
    is_logging_in: AtomicBool,
    /// The port has accepted a connection since the last attempt began.
    has_accepted: AtomicBool,
    /// Each open connection has a weak reference to it.
    connections: Arc<()>,
}

/// A connection after its handshake.
pub(crate) struct Session {
    pub(crate) connection: Connection,
    pub(crate) address: Address,
    /// The time after which the connection needs new credentials.
    pub(super) renewal: Option<Duration>,
    /// The server's refusal of PUBLISH.
    pub(super) cannot_publish: Option<RedisError>,
    pub(super) dialect: Dialect,
    /// The server process, which only a quorum checks.
    pub(crate) run_id: Option<String>,
    /// Counts it among the server's connections.
    _open: Weak<()>,
    _gauge: Counted,
}

impl Session {
    /// Fails if the connection closes within `wait`. One without a handshake has had no reply yet,
    /// and a full proxy may accept it first.
    pub(super) async fn check_open(&mut self, wait: Duration) -> Result<(), BackendError> {
        if self.dialect != Dialect::Minimal {
            return Ok(());
        }

        // It sends no request, since that could go to the shard that has stalled.
        if timeout(wait, self.connection.next()).await.is_ok() {
            let message = "the server closed the new connection at once";
            return Err(BackendError::new(BackendErrorKind::Unavailable, message));
        }
        Ok(())
    }
}

impl Server {
    pub(crate) fn new(
        endpoint: Endpoint,
        settings: RedisSettings,
        tokens: Arc<TokenSource>,
    ) -> Self {
        Self::with_metrics(endpoint, settings, tokens, ConnectionMetrics::new())
    }

    fn with_metrics(
        endpoint: Endpoint,
        settings: RedisSettings,
        tokens: Arc<TokenSource>,
        metrics: ConnectionMetrics,
    ) -> Self {
        let protocol = endpoint.address.info.redis_settings().protocol();
        Self {
            capabilities: Capabilities::new(endpoint.sharded, protocol == ProtocolVersion::RESP2),
            admission: None,
            endpoint,
            settings,
            tokens,
            metrics,
            has_replied: AtomicBool::new(false),
            window: AtomicUsize::new(0),
            is_logging_in: AtomicBool::new(false),
            has_accepted: AtomicBool::new(false),
            connections: Arc::default(),
        }
    }

    /// Another node of the same cluster. Its connections count as this server's.
    pub(crate) fn node(&self, address: Address, failover: Option<Arc<dyn Failover>>) -> Self {
        let endpoint = Endpoint { name: address.name(), address, failover, sharded: Some(false) };
        let settings = self.settings.clone();
        let tokens = Arc::clone(&self.tokens);

        let mut node = Self::with_metrics(endpoint, settings, tokens, self.metrics.clone());
        node.connections = Arc::clone(&self.connections);
        node.capabilities.has_spoken_resp3 = Arc::clone(&self.capabilities.has_spoken_resp3);
        node.capabilities.is_accepted = Arc::clone(&self.capabilities.is_accepted);
        node.capabilities.sharding.note_cluster();
        node
    }

    pub(crate) fn name(&self) -> &str {
        &self.endpoint.name
    }

    pub(crate) fn connections(&self) -> usize {
        Arc::weak_count(&self.connections)
    }

    /// Opens a connection within `connect_timeout`. If that takes longer than one request may, a
    /// second attempt starts beside the first, since one connection that hangs says nothing about
    /// the next. Further attempts follow after doubling waits. The first result counts.
    pub(crate) async fn connect(&self) -> Result<Session, BackendError> {
        let end = Instant::now() + self.settings.connect_timeout;
        let mut attempts = FuturesUnordered::new();
        let mut wait = self.settings.attempt;
        self.has_accepted.store(false, Relaxed);

        while Instant::now() < end {
            attempts.push(self.connect_to_primary());
            let next = (Instant::now() + wait).min(end);
            if let Ok(Some(result)) = timeout_at(next, attempts.next()).await {
                if result.is_ok() && self.settings.refuses_eviction() {
                    self.capabilities.check_eviction_at_first()?;
                }
                if result.is_ok() && !self.settings.allows_eviction {
                    self.capabilities.warn_of_unreadable_policy(self.name());
                }
                return result;
            }

            if let Some(failover) = &self.endpoint.failover {
                failover.note_unusable();
            }
            wait = wait.saturating_mul(2);
        }

        Err(self.why_slow())
    }

    /// Opens a connection that only logs in, which takes one request.
    pub(crate) async fn connect_for_one_command(&self) -> Result<Session, BackendError> {
        self.has_accepted.store(false, Relaxed);

        let connecting = self.log_in(&self.endpoint.address, Names::Omit);
        timeout(self.settings.connect_timeout, connecting).await.map_err(|_| self.why_slow())?
    }

    /// Why a connection attempt has no result yet.
    pub(super) fn why_slow(&self) -> BackendError {
        if self.is_logging_in.load(Relaxed) {
            return credentials::overdue();
        }

        if let Some(error) = self.endpoint.address.pending_lookup() {
            return error;
        }

        let error = BackendError::new(BackendErrorKind::Timeout, self.describe_silence());

        match &self.endpoint.failover {
            Some(failover) => failover.why_unknown().unwrap_or_else(|| failover.explain(error)),
            None => error,
        }
    }

    fn describe_silence(&self) -> &'static str {
        let is_unix = matches!(self.endpoint.address.info.addr(), ConnectionAddr::Unix(_));

        if !self.has_accepted.load(Relaxed) {
            "the server did not accept a connection in time"
        } else if is_unix || self.has_replied.load(Relaxed) {
            "the server accepted a connection but did not reply in time"
        } else {
            "the server accepted a connection but did not reply in time; it may be busy, or the \
             URL may have the wrong one of `redis://` and `rediss://`"
        }
    }

    /// Waits until another server is the primary.
    pub(super) async fn moved(&self, from: &Address) {
        match &self.endpoint.failover {
            Some(failover) => failover.moved(from).await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn has_moved(&self, from: &Address) -> bool {
        self.endpoint.failover.as_ref().is_some_and(|failover| failover.has_moved(from))
    }

    pub(crate) fn why_paused(&self) -> Option<BackendError> {
        self.endpoint.failover.as_ref()?.why_paused()
    }

    /// Whether the address of a quorum's server is known to lead to another process by now.
    pub(super) fn has_replaced(&self, run_id: Option<&str>) -> bool {
        let Some(admission) = &self.admission else { return false };
        run_id.is_some_and(|id| admission.has_replaced(id))
    }

    async fn connect_to_primary(&self) -> Result<Session, BackendError> {
        let Some(failover) = &self.endpoint.failover else {
            let mut session = self.connect_to(&self.endpoint.address).await?;
            if let Some(admission) = &self.admission {
                admission.check(&mut session, self.capabilities.rights()).await?;
            }
            return Ok(session);
        };

        loop {
            let primary = failover.primary().await?;
            let connecting = async {
                let mut session = self.connect_to(&primary).await?;
                failover.check(&mut session).await.map(|()| session)
            };

            if let Some(result) = race(connecting, failover.moved(&primary)).await {
                if result.is_err() {
                    failover.note_unusable();
                }
                let explain = |error| failover.explain(error).at("the primary", &primary.name());
                return result.map_err(explain);
            }
        }
    }

    /// Logs in and probes the server. A proxy may close the connection at the probe, so each retry
    /// sends less.
    async fn connect_to(&self, address: &Address) -> Result<Session, BackendError> {
        let Capabilities { closed_at_probe, closes_at_hello, is_accepted, .. } = &self.capabilities;
        let mut lacks_hello = closes_at_hello.load(Relaxed);
        let mut needs_policy = self.settings.refuses_eviction() && !is_accepted.load(Relaxed);
        let mut has_server = false;

        loop {
            let skips_script = closed_at_probe.load(Relaxed);
            let mut session = self.log_in(address, Names::Send).await?;
            let channel = self.tokens.channel();
            match self.capabilities.probe(&mut session.connection, &channel, self.name()).await {
                // Without a login, a long command would only get a protocol error, which does not
                // mention the missing password.
                Ok(Some(refusal)) if refusal.code() == Some("NOAUTH") => {
                    return Err(describe(refusal));
                }
                // The server may have been restarting when it closed the connections at `HELLO` or
                // at the script. Now it is known to run.
                Ok(_) if session.dialect == Dialect::Minimal && !lacks_hello => lacks_hello = true,
                Ok(_) if skips_script && needs_policy => needs_policy = false,
                Ok(refusal) => {
                    // A busy server says nothing about rights.
                    if refusal.as_ref().is_none_or(is_denied) {
                        self.tokens.set_silent(SilenceReason::Publish, refusal.is_some());
                    }
                    session.cannot_publish = refusal;
                    return Ok(session);
                }
                Err(_) if session.dialect == Dialect::Minimal => {
                    let mut session = self.log_in(address, Names::Send).await?;
                    if session.dialect != Dialect::Minimal {
                        continue;
                    }

                    let probe = self.capabilities.probe_shard(&mut session.connection, self.name());
                    match probe.await {
                        Ok(true) => {
                            self.tokens.set_silent(SilenceReason::Publish, true);
                            return Ok(session);
                        }
                        // A proxy without scripts still passes `GET`, unlike a load balancer without a
                        // server. That server may have just come up, so the script gets a second try.
                        Err(_) if !has_server => {
                            self.capabilities.has_probed_shard.store(false, Relaxed);
                            let mut session = self.log_in(address, Names::Send).await?;
                            let reply = session.connection.request(&Cmd::get(PROBE_KEY)).await;
                            let down =
                                "the connection was closed; the server behind it may be down";
                            let down = BackendError::new(BackendErrorKind::Unavailable, down);
                            refusal(reply).map_err(|_| self.explain_closing(down, address))?;
                            has_server = true;
                        }
                        _ => {}
                    }
                }
                Err(_) if closed_at_probe.load(Relaxed) => {}
                Err(error) => return Err(describe(error)),
            }
        }
    }

    /// A port that has replied before does not expect TLS.
    fn explain_closing(&self, error: BackendError, address: &Address) -> BackendError {
        if self.has_replied.load(Relaxed) { error } else { with_tls_hint(error, address) }
    }

    /// Opens a connection in the richest dialect that the server accepts.
    ///
    /// If the server refuses `HELLO`, the connection uses RESP2. That is remembered only if the
    /// error says that RESP3 is missing, since a temporary refusal must not end the pushes for
    /// good.
    ///
    /// If the server closes the connection at `HELLO` twice, its reason is read and returned. If it
    /// gives none, the connection goes without `HELLO`, unless this server or another node of its
    /// cluster has spoken RESP3 before.
    async fn log_in(&self, address: &Address, names: Names) -> Result<Session, BackendError> {
        let credentials = self.credentials().await?;
        let lacks = &self.capabilities.lacks_resp3;
        let mut dialect = if lacks.load(Relaxed) { Dialect::Resp2 } else { Dialect::Resp3 };
        let mut closed = 0;
        let on_accept = || self.has_accepted.store(true, Relaxed);

        let mut connection = loop {
            let login = credentials.as_ref();
            match handshake::open(address, dialect, login, &self.settings, names, on_accept).await {
                Ok(connection) => break connection,
                Err(HandshakeError::Hello(error)) => {
                    lacks.store(lacks_resp3(&error), Relaxed);
                    dialect = Dialect::Resp2;
                }
                // A server that is restarting closes connections too, so this is not remembered.
                Err(refusal) if refusal.is_closed() => {
                    closed += 1;
                    let knows_hello = self.capabilities.has_spoken_resp3.load(Relaxed);
                    let has_reached_limit = closed == CLOSED_AT_HELLO;
                    let is_last = dialect != Dialect::Resp3 || (has_reached_limit && knows_hello);

                    if (has_reached_limit || dialect == Dialect::Resp2)
                        && let Some(reason) = greeting::read_reason(address, &self.settings).await
                    {
                        return Err(reason.with_source(refusal.into_inner()));
                    }

                    if is_last {
                        return Err(self.explain_closing(refusal.describe(address, login), address));
                    }

                    if has_reached_limit {
                        dialect = Dialect::Minimal;
                    }
                }
                // A proxy sends its own error text while its server is down.
                Err(HandshakeError::Other(error))
                    if error.kind() == ErrorKind::Parse && self.has_replied.load(Relaxed) =>
                {
                    return Err(Failure::from(error).into_error());
                }
                Err(refusal) => {
                    let error = refusal.describe(address, login);
                    let is_of_provider =
                        credentials.is_some() && error.kind() == BackendErrorKind::Denied;
                    return Err(if is_of_provider { credentials::refused(&error) } else { error });
                }
            }
        };

        if let Some(hello) = connection.hello.take() {
            self.capabilities.has_spoken_resp3.store(true, Relaxed);
            self.capabilities.note_hello(&hello);
        }
        self.capabilities.sharding.note_protocol(dialect != Dialect::Resp3);
        self.capabilities.closes_at_hello.store(dialect == Dialect::Minimal, Relaxed);
        self.has_replied.fetch_or(dialect != Dialect::Minimal, Relaxed);

        Ok(Session {
            connection,
            address: address.clone(),
            renewal: credentials.as_ref().and_then(Credentials::renewal),
            cannot_publish: None,
            dialect,
            run_id: None,
            _open: Arc::downgrade(&self.connections),
            _gauge: self.metrics.connection(),
        })
    }

    async fn credentials(&self) -> Result<Option<Credentials>, BackendError> {
        let Some(provider) = &self.settings.credentials else { return Ok(None) };

        self.is_logging_in.store(true, Relaxed);
        let credentials = provider.fetch().await;
        self.is_logging_in.store(false, Relaxed);

        credentials.map(Some)
    }
}
