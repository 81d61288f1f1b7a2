//! Finds the primary of a service through its sentinels.
//!
//! Each sentinel has a task on the driver and a connection of its own. The task subscribes to
//! its [`events`], and also polls. [`reports`] decides if the sentinels disagree. A new manager
//! waits for a majority. When a failover begins, acquisitions [`pause`]. When the sentinels report a
//! new primary, the link closes its connection and ignores the old primary's replies, and the new
//! connection checks `ROLE`.
//!
//! The Sentinel client of redis-rs does not fit. It trusts the first sentinel with a valid reply,
//! whatever its epoch, and leaves open connections on the old primary.

mod events;
mod pause;
mod reports;

use std::{
    collections::HashMap,
    mem,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use redis::{FromRedisValue as _, ProtocolVersion, RedisError, Value, cmd};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use self::{
    events::Event,
    pause::Pause,
    reports::{
        NamedPrimary, Report, common_failure, dissent, forget_outvoted, has_majority, is_settled,
        names_another, outcome,
    },
};
use crate::{
    driver::Driver,
    redis::node::{
        address::{Address, redacted},
        connection::Connection,
        failure::{describe, is_unknown_command, with_hint},
        handshake::{self, Dialect, HandshakeError, Names, TRAILING_SPACE},
        server::{Failover, Session},
        settings::RedisSettings,
    },
    store::{BoxFuture, Response},
    types::{
        error::{BackendError, BackendErrorKind},
        owner::TokenSource,
    },
    util::{clock::Instant, log, mutex::Mutex, slot::Slot, warn_once::WarnOnce, warning},
};

/// The time between two polls of a sentinel, whose notification may be lost. With more, a manager
/// may then use an old primary for longer. With less, each manager puts more load on the sentinels.
const POLL: Duration = Duration::from_secs(1);

/// The longest pause before a sentinel is tried again. With more, a sentinel that is back is heard
/// later. With less, one that is down gets more connection attempts.
const RETRY_WITHIN: Duration = Duration::from_secs(1);

/// A failure or a disagreement is logged after this time. With less, each restart or failover
/// causes a warning. With more, an operator learns later of a lasting one.
const TOLERATED: Duration = Duration::from_secs(10);

pub(crate) struct Sentinels {
    service: String,
    sentinels: Vec<Address>,
    /// The settings of a connection to the primary. Its host is that of a sentinel.
    pub(super) template: Address,
    settings: RedisSettings,
    /// The state of each sentinel, in the order of `sentinels`.
    reports: watch::Sender<Vec<Report>>,
    begun: AtomicBool,
    /// Until when connection attempts wait for a majority. It counts from the first response that
    /// names a primary.
    majority_deadline: OnceLock<Instant>,
    minority_warning: WarnOnce,
    disagreement: Mutex<Episode>,
    pause: Mutex<Pause>,
}

/// The connection to one sentinel.
struct Listener {
    /// The sentinel's position in the URL.
    number: usize,
    connection: Connection,
    /// An event has arrived since the last query began, so that reply may be out of date.
    has_news: bool,
}

/// A problem that is logged once, if it lasts.
#[derive(Default)]
struct Episode {
    since: Option<Instant>,
    is_logged: bool,
}

impl Episode {
    /// Notes that the problem exists. Returns true once, when it has lasted for `tolerated`.
    fn is_due(&mut self, tolerated: Duration) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);

        since.elapsed() >= tolerated && !mem::replace(&mut self.is_logged, true)
    }
}

impl Sentinels {
    pub(super) fn new(
        service: String,
        sentinels: Vec<Address>,
        template: Address,
        settings: &RedisSettings,
    ) -> Self {
        Self {
            service,
            reports: watch::Sender::new(vec![Report::default(); sentinels.len()]),
            sentinels,
            template,
            settings: RedisSettings { client_name: None, ..settings.clone() },
            begun: AtomicBool::new(false),
            majority_deadline: OnceLock::new(),
            minority_warning: WarnOnce::default(),
            disagreement: Mutex::default(),
            pause: Mutex::default(),
        }
    }

    /// The URL without a password.
    pub(super) fn name(&self) -> String {
        let first = self.sentinels.first().map_or_default(Address::name);
        format!(
            "{}?sentinelServiceName={}",
            first.replacen("://", "-sentinel://", 1),
            redacted(&self.service)
        )
    }

    #[cfg(test)]
    pub(crate) fn addresses(&self) -> &[Address] {
        &self.sentinels
    }

    /// Waits until a sentinel names a primary, or until all have failed. Then it waits for a
    /// majority while other sentinels may still respond, for a fifth of the connect timeout at
    /// most.
    async fn find_primary(self: &Arc<Self>) -> Result<Address, BackendError> {
        if !self.begun.swap(true, Ordering::Relaxed) {
            // The tasks end with the driver.
            for number in 0..self.sentinels.len() {
                tokio::spawn(Arc::clone(self).follow(number));
            }
        }

        let mut all = self.reports.subscribe();
        // The sender is a part of `self`, so the wait does not fail.
        drop(all.wait_for(|report| outcome(report).is_some()).await);
        let current = || outcome(&self.reports.borrow()).unwrap_or_else(|| Err(silent()));
        current()?;

        // With more, silent sentinels delay a new manager for longer. With less, it more often
        // trusts a minority that has missed a failover.
        let grace = self.settings.connect_timeout / 5;
        let deadline = *self.majority_deadline.get_or_init(|| Instant::now() + grace);
        let settled = async { drop(all.wait_for(|all| is_settled(all)).await) };
        let _ = timeout(deadline - Instant::now(), settled).await;

        if !has_majority(&self.reports.borrow()) {
            self.warn_of_minority();
        }

        current()
    }

    /// Whether a new manager has yet to choose its first primary.
    fn awaits_majority(&self) -> bool {
        let has_time = self.majority_deadline.get().is_none_or(|until| Instant::now() < *until);
        has_time && !is_settled(&self.reports.borrow())
    }

    fn warn_of_minority(&self) {
        if self.minority_warning.admit() {
            log::warn!(
                server = &*self.name(),
                "no majority of the URL's sentinels responded; using the primary reported by those that did"
            );
        }
    }

    /// Returns each sentinel's address, and its reply to `SENTINEL <subcommand> <service>`.
    pub(crate) async fn query_each(
        self: &Arc<Self>,
        subcommand: &str,
        driver: &Driver,
    ) -> Vec<(String, Result<Value, BackendError>)> {
        let command = cmd("SENTINEL").arg(subcommand).arg(&self.service).take();
        let replies = Arc::new(Slot::default());

        let this = Arc::clone(self);
        let slot = Arc::clone(&replies);
        driver.spawn(async move {
            let mut all = Vec::new();
            for sentinel in &this.sentinels {
                let request = async { this.connect(sentinel).await?.request(&command).await };
                let reply = match timeout(this.settings.connect_timeout, request).await {
                    Ok(reply) => reply.map_err(describe),
                    Err(_) => Err(silent()),
                };
                all.push((sentinel.name(), reply));
            }
            slot.put(all);
        });

        replies.take().await
    }

    async fn follow(self: Arc<Self>, number: usize) {
        let mut random = Rng::with_seed(TokenSource::number());
        let mut outage = Episode::default();

        loop {
            let Err(error) = self.listen(number, &mut outage).await;

            // Until a primary is known, the callers get the error.
            let has_primary = matches!(outcome(&self.reports.borrow()), Some(Ok(_)));
            let tolerated = if error.is_transient() { TOLERATED } else { Duration::ZERO };
            let sentinel = &*self.sentinels[number].name();
            if has_primary && outage.is_due(tolerated) {
                log::warn!(
                    warning = warning::SENTINELS, sentinel, %error,
                    "a sentinel cannot be queried; without any sentinel, a failover goes unnoticed"
                );
            } else {
                log::debug!(sentinel, %error, "the request to the sentinel failed; trying again");
            }
            self.note(number, Err(error));

            sleep(RETRY_WITHIN.mul_f64(random.f64())).await;
        }
    }

    /// Polls a sentinel until it fails, and queries it at once when it announces a failover.
    async fn listen(&self, number: usize, outage: &mut Episode) -> Result<!, BackendError> {
        let connecting =
            timeout(self.settings.connect_timeout, self.connect(&self.sentinels[number]));
        let connected = connecting.await.map_err(|_| silent())?;
        let connection = connected.map_err(|error| {
            let password = self.sentinels[number].info.redis_settings().password();
            let error = of_sentinel(error, &self.service);

            let has_space =
                password.is_some_and(|password| password.ends_with(char::is_whitespace));
            let is_denied = error.kind() == BackendErrorKind::Denied;
            if has_space && is_denied { with_hint(&error, TRAILING_SPACE) } else { error }
        })?;
        let mut listener = Listener { number, connection, has_news: false };

        loop {
            let reply = timeout(self.settings.attempt, self.query(&mut listener)).await;
            let named = reply.map_err(|_| silent())??;
            self.note(number, Ok(named));
            *outage = Episode::default();

            if mem::take(&mut listener.has_news) {
                continue;
            }
            match timeout(POLL, listener.connection.next()).await {
                Ok(Ok(Value::Push { data, .. })) => self.on_push(number, data),
                Ok(Err(error)) => return Err(of_sentinel(error, &self.service)),
                Ok(Ok(_)) | Err(_) => {}
            }
        }
    }

    /// Waits for a reply, and handles the events that arrive before it.
    async fn reply(&self, listener: &mut Listener) -> Result<Value, RedisError> {
        loop {
            match listener.connection.next().await? {
                Value::Push { data, .. } => self.on_push(listener.number, data),
                value => return value.extract_error(),
            }
            listener.has_news = true;
        }
    }

    fn on_push(&self, number: usize, data: Vec<Value>) {
        match Event::read(data, &self.service) {
            Some(Event::Begun { host, port }) => {
                self.on_begun(number, self.template.announced(&host, port));
            }
            Some(Event::Aborted) => self.on_aborted(number),
            None => {}
        }
    }

    /// Makes up for a missed event with the fields of `SENTINEL MASTER`. Their address remains the
    /// old primary's until the failover has succeeded.
    fn on_fields(&self, number: usize, fields: &HashMap<String, String>) {
        let port = fields.get("port").and_then(|port| port.parse().ok());
        let (Some(host), Some(port), Some(flags)) = (fields.get("ip"), port, fields.get("flags"))
        else {
            return;
        };
        let primary = self.template.announced(host, port);

        let is_trying = flags.split(',').any(|flag| flag == "failover_in_progress");
        let was_trying = self.pause.lock().is_trying(number, &primary);
        match (was_trying, is_trying) {
            (false, true) => self.on_begun(number, primary),
            (true, false) => self.on_aborted(number),
            _ => {}
        }
    }

    fn on_begun(&self, number: usize, primary: Address) {
        // A sentinel that has missed a failover tries to replace the old primary again.
        if names_another(&self.reports.borrow(), &primary) {
            return;
        }

        let is_new = self.pause.lock().begin(number, primary);
        if is_new {
            log::warn!(server = &*self.name(), "a failover has begun; acquisitions are paused");
        }
    }

    fn on_aborted(&self, number: usize) {
        let has_ended = self.pause.lock().abort(number);
        if has_ended {
            log::warn!(server = &*self.name(), "the failover was aborted; acquisitions continue");
        }
    }

    /// Connects, and subscribes to failovers where that is possible.
    async fn connect(&self, sentinel: &Address) -> Result<Connection, RedisError> {
        let open =
            |dialect| handshake::open(sentinel, dialect, None, &self.settings, Names::Send, || {});

        if sentinel.info.redis_settings().protocol() != ProtocolVersion::RESP2 {
            match open(Dialect::Resp3).await {
                Ok(mut connection) => {
                    events::subscribe(&mut connection).await?;
                    return Ok(connection);
                }
                Err(HandshakeError::Hello(_)) => {}
                Err(refusal) => return Err(refusal.into_inner()),
            }
        }

        open(Dialect::Resp2).await.map_err(HandshakeError::into_inner)
    }

    /// The primary that a sentinel names.
    async fn query(&self, listener: &mut Listener) -> Result<NamedPrimary, BackendError> {
        let failed = |rule: &'static str| {
            move |error: RedisError| match error.code() {
                Some("NOPERM") => {
                    let message =
                        format!("the sentinels' user needs the ACL rule `+sentinel|{rule}`");
                    BackendError::new(BackendErrorKind::Denied, message)
                }
                _ => of_sentinel(error, &self.service),
            }
        };

        let connection = &mut listener.connection;
        connection.send(cmd("SENTINEL").arg("MASTER").arg(&self.service));
        // In the middle of a failover, this is already the new primary.
        connection.send(cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&self.service));

        let fields = self.reply(listener).await.map_err(failed("master"))?;
        let fields = HashMap::<String, String>::from_redis_value(fields).unwrap_or_default();
        // An event that arrives before the next reply is newer than these fields.
        self.on_fields(listener.number, &fields);

        let address = self.reply(listener).await.map_err(failed("get-master-addr-by-name"))?;
        let address = <(String, u16)>::from_redis_value(address);

        let (host, port) = address.map_err(|_| unreadable_reply())?;
        let epoch = fields.get("config-epoch").and_then(|epoch| epoch.parse().ok());
        Ok(NamedPrimary {
            epoch: epoch.unwrap_or(0),
            address: self.template.announced(&host, port),
        })
    }

    fn note(&self, number: usize, reply: Result<NamedPrimary, BackendError>) {
        let primary = || outcome(&self.reports.borrow())?.ok();
        let before = primary().filter(|_| !self.awaits_majority());

        self.reports.send_modify(|all| {
            // After an outage the other sentinels may be back as well, so they are waited for.
            let is_first = reply.is_ok() && all.iter().all(|report| report.named.is_none());
            if is_first && all[number].failure.is_some() {
                all.fill(Report::default());
            }

            match reply {
                Ok(named) => {
                    all[number] = Report { named: Some((named, Instant::now())), failure: None }
                }
                Err(failure) => all[number].failure = Some(failure),
            }
        });

        if let (Some(before), Some(now)) = (before, primary())
            && before != now
        {
            log::warn!(
                before = &*before.name(),
                now = &*now.name(),
                "another server is the primary"
            );
        }

        self.warn_of_disagreement();
    }

    fn warn_of_disagreement(&self) {
        let Some(other) = dissent(&self.reports.borrow()) else {
            *self.disagreement.lock() = Episode::default();
            return;
        };

        let is_due = self.disagreement.lock().is_due(TOLERATED);
        if is_due {
            log::warn!(
                warning = warning::SENTINELS,
                server = &*self.name(),
                ignored = &*other,
                "the sentinels name different primaries, so processes that reach different sentinels \
                 may not exclude each other; check them with `cache-lock doctor`"
            );
        }
    }
}

impl Failover for Arc<Sentinels> {
    fn primary(&self) -> Response<'_, Address> {
        Box::pin(self.find_primary())
    }

    fn moved<'a>(&'a self, from: &'a Address) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut all = self.reports.subscribe();
            let _ = all.wait_for(|report| names_another(report, from)).await;
        })
    }

    fn has_moved(&self, from: &Address) -> bool {
        names_another(&self.reports.borrow(), from)
    }

    /// In the middle of a failover, the server that the sentinels name may still be a replica.
    fn check<'a>(&'a self, session: &'a mut Session) -> Response<'a, ()> {
        Box::pin(async {
            // Without the right to call ROLE, the first write that is refused shows a replica.
            match session.connection.request(&cmd("ROLE")).await {
                Ok(Value::Array(role))
                    if role.first() == Some(&Value::BulkString(b"slave".into())) =>
                {
                    let message =
                        "the server that the sentinels report as the primary is still a replica";
                    Err(BackendError::new(BackendErrorKind::ReadOnly, message))
                }
                _ => Ok(()),
            }
        })
    }

    fn note_unusable(&self) {
        self.reports.send_if_modified(|all| forget_outvoted(all));
    }

    fn note_serving(&self, server: &Address) {
        self.pause.lock().note_serving(server);
    }

    fn why_paused(&self) -> Option<BackendError> {
        let message = "no lock is acquired and no write is confirmed while the sentinels perform a failover; try again";
        let is_paused = self.pause.lock().is_active();
        is_paused.then(|| BackendError::new(BackendErrorKind::Unavailable, message))
    }

    fn explain(&self, error: BackendError) -> BackendError {
        match common_failure(&self.reports.borrow()) {
            Some(cause) => {
                let message = format!(
                    "no sentinel can be queried ({cause}), and the last known primary fails: {error}"
                );
                BackendError::new(error.kind(), message).with_source(error)
            }
            None => error,
        }
    }

    fn why_unknown(&self) -> Option<BackendError> {
        if outcome(&self.reports.borrow()).is_none() {
            return Some(silent());
        }

        let message = "no majority of the sentinels has named the same primary yet";
        self.awaits_majority().then(|| BackendError::new(BackendErrorKind::Timeout, message))
    }
}

/// Describes a sentinel's error so that it cannot be mistaken for a server's.
fn of_sentinel(error: RedisError, service: &str) -> BackendError {
    if error.detail().is_some_and(|detail| detail.starts_with("No such master")) {
        let service = redacted(service);
        let message = format!(
            "the sentinels do not know the service `{service}`; set `sentinelServiceName` to the name in their `sentinel monitor`"
        );
        return BackendError::configuration(&message);
    }

    if is_unknown_command(&error) {
        return unreadable_reply();
    }

    if matches!(error.code(), Some("NOAUTH" | "WRONGPASS")) {
        let message = "authentication with the sentinels failed; set `&sentinelPassword=..` in the \
                       URL to their password, and `&sentinelUsername=..` if they require a user";
        return BackendError::new(BackendErrorKind::Denied, message).with_source(error);
    }

    let error = describe(error);
    let message = format!("no sentinel reported the primary: {error}");
    BackendError::new(error.kind(), message).with_source(error)
}

fn silent() -> BackendError {
    BackendError::new(
        BackendErrorKind::Timeout,
        "no sentinel responded; check the addresses, and `sentinelTls` if only the servers use TLS",
    )
}

fn unreadable_reply() -> BackendError {
    let message = "this endpoint is not a sentinel; use the sentinels' ports in the URL";
    BackendError::configuration(message)
}
