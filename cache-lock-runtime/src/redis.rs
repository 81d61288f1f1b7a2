//! Locks on a Redis server.

mod acquire;
mod adopt;
mod backoff;
mod call;
mod check;
mod config;
mod connections;
mod credentials;
mod failure;
mod greeting;
mod inbox;
mod operator;
mod query;
#[cfg(feature = "serde")]
mod record;
#[cfg(test)]
pub(crate) mod replay;
mod replicas;
mod script;
mod sentinel;
mod servers;
mod sharding;
mod stall;
#[cfg(test)]
mod tests;
#[cfg(feature = "tls")]
mod tls;
mod window;

use std::{
    fmt, mem,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use redis::{ErrorKind, RedisError, ServerErrorKind, Value};
use tokio::runtime::Handle;

pub use self::credentials::Credentials;
#[cfg(feature = "tls")]
pub use self::tls::TlsConfig;
use self::{
    call::{Call, read_extended, read_released, tells_of_refusal},
    connections::{Connection, Connections},
    failure::{Failure, is_unknown_command},
    inbox::Mailbox,
    replicas::Replicas,
    script::Scripts,
    window::{Lane, Room},
};
pub(crate) use self::{config::RedisSettings, credentials::CredentialsProvider};
use crate::{
    driver::Driver,
    protocol::messages::{Extended, Extension, Inbox, ReleaseOutcome, ReleaseRequest},
    store::Store,
    types::{
        error::{BackendError, BackendErrorKind},
        key::LockKey,
        owner::TokenSource,
    },
    util::{clock::Instant, log},
};

/// The least pause between two requests for a connection.
const RECONNECT_PAUSE: Duration = Duration::from_millis(5);

/// The pause between two tries of a release that failed.
const RELEASE_PAUSE: Duration = Duration::from_millis(100);
/// It doubles up to this: a lease may last for a day, and the server be gone for as long.
const LONGEST_RELEASE_PAUSE: Duration = Duration::from_secs(4);

/// A connection over which nothing was acknowledged for so many attempts is ended by the kernel;
/// what the other side did acknowledge, it carries out in order or not at all. So no caller
/// waits for an answer any longer than this.
const ATTEMPTS_IN_FLIGHT: u32 = 10;

/// Keeps locks on a Redis server. Made by [`LockManager::connect`](crate::LockManager::connect).
#[derive(Clone)]
pub(crate) struct RedisStore {
    inner: Arc<RedisCore>,
}

struct RedisCore {
    connections: Arc<Connections>,
    scripts: Scripts,
    driver: Arc<Driver>,
    /// The server has no EVALSHA, as where it was renamed: scripts are sent in full.
    hashless: AtomicBool,
    /// The longest time that one request may take.
    attempt: Duration,
    probe: stall::Probe,
    replicas: Option<Replicas>,
}

impl Drop for RedisCore {
    fn drop(&mut self) {
        self.connections.end();
    }
}

impl RedisStore {
    pub(crate) fn new(
        url: &str,
        settings: RedisSettings,
        driver: Arc<Driver>,
        tokens: Arc<TokenSource>,
    ) -> Result<(Self, Inbox), BackendError> {
        let endpoint = config::parse(url, &settings)?;
        let (attempt, replicas) = (settings.attempt, Replicas::new(settings.replicas));
        let (mailbox, inbox) = Mailbox::new(endpoint.servers.address().to_owned(), tokens);
        let connections =
            Arc::new(Connections::new(endpoint, Arc::clone(&driver), mailbox, settings));
        let inner = RedisCore {
            connections,
            scripts: Scripts::new(),
            driver,
            hashless: AtomicBool::new(false),
            attempt,
            probe: stall::Probe::default(),
            replicas,
        };
        Ok((Self { inner: Arc::new(inner) }, inbox))
    }

    /// The server's address, without a password.
    pub(crate) fn server(&self) -> &str {
        self.inner.connections.servers.address()
    }

    pub(crate) fn connections(&self) -> &Arc<Connections> {
        &self.inner.connections
    }

    /// Has the driver's connection opened. Openings have pauses of their own between them.
    pub(crate) async fn reconnect(&self, until: Instant) {
        while Instant::now() < until && self.connection_of(None, until).await.is_err() {
            self.inner.driver.sleep_until(Instant::now() + RECONNECT_PAUSE).await;
        }
    }

    /// The connection for a runtime or, without one, of the driver.
    async fn connection_of(
        &self,
        runtime: Option<&Handle>,
        give_up: Instant,
    ) -> Result<Arc<Connection>, BackendError> {
        let RedisCore { connections, driver, .. } = &*self.inner;
        let Some(runtime) = runtime.or(driver.handle()) else {
            let message = "the lock manager's thread has exited";
            return Err(BackendError::new(BackendErrorKind::Unreachable, message));
        };
        if let Some(connection) = connections.current(runtime) {
            return Ok(connection);
        }
        // Boxed, since it is rare.
        let opening = Box::pin(connections.of_runtime(runtime));
        driver.within(give_up, opening).await.unwrap_or_else(|| Err(connections.not_accepted()))
    }

    /// The connection for the caller's runtime.
    async fn connection(&self, give_up: Instant) -> Result<Arc<Connection>, BackendError> {
        self.connection_of(Handle::try_current().ok().as_ref(), give_up).await
    }

    /// Runs a script over a connection, however long that takes. A script that is perhaps `unknown` to the
    /// server is sent in full.
    async fn send_over(
        &self,
        connection: &Arc<Connection>,
        call: &Call<'_>,
        unknown: bool,
    ) -> Result<Value, Failure> {
        let hashless = &self.inner.hashless;
        let is_sent_in_full = unknown || hashless.load(Ordering::Relaxed);
        let mut in_full = if is_sent_in_full { call.in_full() } else { None };
        let answer = loop {
            // One place that waits, or the future would have the room of several.
            let answer = connection.send(in_full.as_ref().unwrap_or(&call.command)).await;
            match &answer {
                Err(error) if in_full.is_none() && names_no_script(error) => {
                    in_full = call.in_full();
                    if in_full.is_none() {
                        break answer;
                    }
                    if is_unknown_command(error) {
                        hashless.store(true, Ordering::Relaxed);
                    }
                }
                _ => break answer,
            }
        };
        let answer =
            if call.may_fail_in_part { answer } else { answer.and_then(Value::extract_error) };
        let answer = answer.inspect_err(|error| self.connections().sharding.note_error(error));
        let result = answer.map_err(Failure::from);
        self.connections().settle(connection, result.as_ref().err());
        result
    }

    /// Runs a script over a connection, until `give_up`.
    async fn run_over(
        &self,
        connection: &Arc<Connection>,
        call: &Call<'_>,
        give_up: Instant,
    ) -> Result<Value, Failure> {
        let sending = pin!(self.send_over(connection, call, false));
        let result = self.inner.driver.within(give_up, sending).await;
        result.unwrap_or_else(|| Err(self.overdue(connection)))
    }

    /// Waits until enough replicas have the leases that the server has kept.
    async fn confirmed(
        &self,
        leases: &[Extension],
        mut extended: Vec<Extended>,
        sent_at: Instant,
        give_up: Instant,
    ) -> Result<Vec<Extended>, BackendError> {
        let is_kept = |extended: &Extended| *extended == Extended::Kept;
        let Some(replicas) = &self.inner.replicas else { return Ok(extended) };
        if !extended.iter().any(is_kept) {
            return Ok(extended);
        }
        let kept = leases.iter().zip(&extended).filter(|(_, extended)| is_kept(extended));
        let kept = kept.map(|(lease, _)| lease.clone()).collect();
        let confirmed = replicas.confirm(self.connections(), kept, sent_at, give_up).await;
        let mut confirmed = match confirmed {
            Ok(confirmed) => confirmed.into_iter(),
            Err(error) if extended.iter().all(is_kept) => return Err(error),
            // That others are gone is known, and told.
            Err(_) => Vec::new().into_iter(),
        };
        for extended in extended.iter_mut().filter(|extended| is_kept(extended)) {
            *extended = confirmed.next().unwrap_or(Extended::Unconfirmed);
        }
        Ok(extended)
    }

    /// Takes note of an answer that says that the user may not hand locks on.
    fn note_refusal(&self, answer: &Value) {
        if tells_of_refusal(answer) {
            self.connections().mailbox.note_refusal();
        }
    }

    /// Takes note of an answer that did not come in time.
    fn overdue(&self, connection: &Arc<Connection>) -> Failure {
        let message = "the server did not respond";
        let failure = Failure::Overdue(BackendError::new(BackendErrorKind::Timeout, message));
        self.connections().settle(connection, Some(&failure));
        failure
    }

    /// Sends a request that does no harm if it is carried out twice, when its connection has room for
    /// it. A connection that turns out to be closed is replaced once: the server may have been
    /// restarted since it was last used. One that leads to a replica is replaced until `give_up`. The
    /// answer comes with true if an earlier request was not answered, and may have been carried out. It
    /// ends by `give_up`, and if it stood in the backlog, by `in_backlog` and an attempt after it was sent: as long
    /// as the backlog moves, the server answers.
    fn run(
        &self,
        lane: Lane,
        give_up: Instant,
        in_backlog: Instant,
        call: &Call<'_>,
    ) -> impl Future<Output = Result<(Value, bool), BackendError>> {
        self.run_over_any(lane, give_up, in_backlog, call, None)
    }

    /// The same. `over`: takes note of the connections over which the request may have been carried out, or may still be.
    async fn run_over_any(
        &self,
        lane: Lane,
        give_up: Instant,
        in_backlog: Instant,
        call: &Call<'_>,
        mut over: Option<&mut Vec<Arc<Connection>>>,
    ) -> Result<(Value, bool), BackendError> {
        let mut repeated = false;
        let mut to_replica = None;
        loop {
            let connection = self.connection_off_replica(give_up, &to_replica).await?;
            let (permit, end) = match connection.window.enter(lane) {
                Room::Now(permit) => (permit, give_up.min(self.attempt_end())),
                Room::Full => {
                    let turn =
                        self.inner.driver.within(in_backlog, connection.window.turn(lane)).await;
                    match turn.ok_or_else(BackendError::overloaded)? {
                        Some(permit) => (permit, self.attempt_end()),
                        None => continue,
                    }
                }
                Room::Closed => continue,
            };
            if let Some(over) = &mut over {
                over.push(Arc::clone(&connection));
            }
            // Boxed while it is in flight, or the futures of all callers would have room for it.
            let answer = Box::pin(self.run_over(&connection, call, end)).await;
            if is_answer(&answer) {
                permit.answered();
            }
            if let (Err(Failure::Refused(_)), Some(over)) = (&answer, &mut over) {
                over.pop();
            }
            match answer {
                Ok(value) => return Ok((value, repeated)),
                Err(Failure::Closed(_) | Failure::Unknown(_)) if !repeated => repeated = true,
                Err(failure) => to_replica = Some(failure.of_replica(give_up)?),
            }
        }
    }

    /// The end of an attempt that begins now.
    fn attempt_end(&self) -> Instant {
        Instant::now() + self.inner.attempt
    }

    /// The connection for the caller's runtime. After an answer of a replica another one is looked
    /// for, with the pauses between two openings, until `give_up`; that answer is the error then.
    async fn connection_off_replica(
        &self,
        give_up: Instant,
        to_replica: &Option<BackendError>,
    ) -> Result<Arc<Connection>, BackendError> {
        loop {
            match (self.connection(give_up).await, to_replica) {
                (Err(error), Some(_)) if error.is_transient() && Instant::now() < give_up => {}
                (Err(error), Some(answer)) if error.is_transient() => return Err(answer.clone()),
                (connection, _) => return connection,
            }
        }
    }

    pub(crate) fn leases_per_script(&self) -> usize {
        self.connections().sharding.leases_per_script()
    }

    pub(crate) async fn extend(
        &self,
        leases: &[Extension],
        overdue: Instant,
        on_overdue: impl FnOnce(&BackendError),
        give_up: Instant,
    ) -> Result<(Instant, Vec<Extended>), BackendError> {
        let call = Call::extend(&self.inner.scripts, leases);
        let mut replaced = false;
        let mut to_replica = None;
        let (sent_at, value) = loop {
            let connection = self.connection_off_replica(overdue, &to_replica).await?;
            let sent_at = Instant::now();
            // After a restart a holder that has lost its lease knows it after one trip.
            let unknown = connection.is_new();
            let mut sending = pin!(self.send_over(&connection, &call, unknown));
            let answer = match self.inner.driver.within(overdue, sending.as_mut()).await {
                Some(answer) => answer,
                None => {
                    let failure = self.overdue(&connection).into_error();
                    on_overdue(&failure);
                    // By then the response is lost, or the kernel has ended the connection.
                    let lost = sent_at + self.inner.attempt * ATTEMPTS_IN_FLIGHT;
                    let late = self.inner.driver.within(give_up.min(lost), sending).await;
                    let value = late.ok_or(failure)?.map_err(Failure::into_error)?;
                    break (sent_at, value);
                }
            };
            match answer {
                Ok(value) => break (sent_at, value),
                Err(Failure::Closed(_) | Failure::Unknown(_)) if !replaced => replaced = true,
                Err(failure) => to_replica = Some(failure.of_replica(overdue)?),
            }
        };
        let extended = read_extended(&value, leases.len()).ok_or_else(|| unexpected(&value))?;
        let give_up = self.attempt_end().min(give_up);
        Ok((sent_at, self.confirmed(leases, extended, sent_at, give_up).await?))
    }

    pub(crate) async fn release(
        &self,
        key: &LockKey,
        ended: &ReleaseRequest,
        give_up: Instant,
    ) -> Result<ReleaseOutcome, BackendError> {
        let rights = self.connections().mailbox.rights();
        let call = Call::release(&self.inner.scripts, key, ended, rights);
        let in_backlog = give_up.max(ended.lasts);
        let (value, repeated) = self.run(Lane::Releases, give_up, in_backlog, &call).await?;
        self.read_release(&value, repeated)
    }

    /// Releases several locks. If the short request finds a record that is marked or not the owner's, a second request
    /// follows, with an attempt of its own.
    pub(crate) async fn release_all(
        &self,
        ended: &[(LockKey, ReleaseRequest)],
        give_up: Instant,
    ) -> Result<Vec<ReleaseOutcome>, BackendError> {
        let scripts = &self.inner.scripts;
        let with_lists = || Call::release_all(scripts, ended, self.connections().mailbox.rights());
        let lasts = ended.iter().map(|(_, request)| request.lasts).fold(give_up, Instant::max);
        let short = Call::release_unmarked(scripts, ended);
        let is_short = short.is_some();
        let call = short.unwrap_or_else(with_lists);
        let (value, repeated) = self.run(Lane::Releases, give_up, lasts, &call).await?;
        if value == Value::Int(1) {
            return Ok(vec![ReleaseOutcome::Released; ended.len()]);
        }
        let read = |value: &Value| match value {
            Value::Array(answers) if answers.len() == ended.len() => {
                answers.iter().map(|answer| self.read_release(answer, repeated)).collect()
            }
            _ => Err(unexpected(value)),
        };
        if is_short {
            // From now on a demand tells of a waiter before the release.
            self.connections().attend();
            let (second, _) =
                self.run(Lane::Releases, self.attempt_end(), lasts, &with_lists()).await?;
            // Only its errors count: the shortened records may have run out meanwhile.
            read(&second)?;
        }
        read(&value)
    }

    /// `repeated`: the first request, whose answer was lost, may have released the lock.
    fn read_release(&self, answer: &Value, repeated: bool) -> Result<ReleaseOutcome, BackendError> {
        self.note_refusal(answer);
        match read_released(answer) {
            Some(true) => Ok(ReleaseOutcome::Released),
            Some(false) if repeated => Ok(ReleaseOutcome::Unknown),
            Some(false) => Ok(ReleaseOutcome::AlreadyExpired),
            None => Err(unexpected(answer)),
        }
    }

    /// Releases, and tries again until there is an answer or the record has run out. For the driver.
    pub(crate) async fn release_at_last(&self, key: &LockKey, ended: &ReleaseRequest) {
        let (mut failed, mut pause) = (false, RELEASE_PAUSE);
        loop {
            // Each try that was sent has the time of an attempt.
            let give_up = ended.lasts.max(self.attempt_end());
            match self.release(key, ended, give_up).await {
                Ok(released) => {
                    log::debug!(%key, ?released, "lock released in the background");
                    return;
                }
                Err(error) if Instant::now() < ended.lasts => {
                    if !mem::replace(&mut failed, true) {
                        log::warn!(%key, %error, "lock not released yet; trying again");
                    }
                }
                Err(error) => {
                    log::warn!(%key, %error, "lock not released; its lease has expired");
                    return;
                }
            }
            self.pause(&mut pause, ended.lasts).await;
        }
    }

    /// Waits before another try of a release, for no longer than until a connection is opened.
    async fn pause(&self, pause: &mut Duration, until: Instant) {
        let RedisCore { driver, connections, .. } = &*self.inner;
        let now = Instant::now();
        let end = (now + *pause).min(until);
        *pause = (*pause * 2).min(LONGEST_RELEASE_PAUSE);
        // A server that accepts connections and carries out nothing is not asked without a pause.
        driver.sleep_until((now + RELEASE_PAUSE).min(end)).await;
        driver.within(end, connections.backoff.opened.notified()).await;
    }
}

impl Failure {
    /// The answer of a replica, if there is time to find its primary.
    fn of_replica(self, give_up: Instant) -> Result<BackendError, BackendError> {
        let error = self.into_error();
        let is_of_replica = error.kind() == BackendErrorKind::ReadOnly;
        if is_of_replica && Instant::now() < give_up { Ok(error) } else { Err(error) }
    }
}

/// The server does not know the script by its hash, or no call by a hash.
fn names_no_script(error: &RedisError) -> bool {
    error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) || is_unknown_command(error)
}

/// Whether something has answered, be it the server or not.
fn is_answer(answer: &Result<Value, Failure>) -> bool {
    !matches!(answer, Err(Failure::Closed(_) | Failure::Overdue(_)))
}

impl From<RedisStore> for Store {
    fn from(store: RedisStore) -> Self {
        Self::Redis(store)
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore").field("server", &self.server()).finish_non_exhaustive()
    }
}

fn unexpected(value: &Value) -> BackendError {
    BackendError::new(
        BackendErrorKind::Unavailable,
        format!("unexpected response to a lock script: {value:?}"),
    )
}
