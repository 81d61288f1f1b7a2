//! Finds the primary of a service through its sentinels.
//!
//! A task for each sentinel subscribes to its failovers, and also polls it. If sentinels disagree,
//! the highest configuration epoch counts, because one that is cut off still names the old primary.
//! For the same reason a sentinel's last reply counts for a while after it has gone, unless that
//! primary is unusable and a live majority names another. A new manager waits for a majority.

use std::{
    collections::HashMap,
    convert::Infallible,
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

use crate::{
    driver::Driver,
    redis::node::{
        address::Address,
        connection::Connection,
        failure::{self, describe, is_unknown_command},
        handshake::{self, Dialect, HandshakeError, Names},
        server::{Failover, Session},
        settings::RedisSettings,
    },
    store::{BoxFuture, Response},
    types::{
        error::{BackendError, BackendErrorKind},
        owner::TokenSource,
    },
    util::{clock::Instant, log, slot::Slot},
};

/// The time between two polls of a sentinel. Its notification may be lost, or its machine gone.
const POLL: Duration = Duration::from_secs(1);
/// The longest pause before a sentinel is tried again.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a sentinel's last reply counts after the sentinel has gone. It is limited because
/// epochs restart when an operator reconfigures all sentinels.
const MEMORY: Duration = Duration::from_secs(60);

/// What a sentinel publishes after a failover.
const SWITCHED: &str = "+switch-master";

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
    warned_of_minority: AtomicBool,
}

/// What is known about one sentinel.
#[derive(Clone, Default)]
struct Report {
    /// The primary that it reported last, and when.
    named: Option<(NamedPrimary, Instant)>,
    /// Why it is not responding now.
    failure: Option<BackendError>,
}

impl Report {
    /// The primary that the sentinel reported, if that report still counts.
    fn primary(&self) -> Option<&NamedPrimary> {
        let (named, at) = self.named.as_ref()?;
        (self.failure.is_none() || Instant::now() < *at + MEMORY).then_some(named)
    }
}

#[derive(Clone)]
struct NamedPrimary {
    /// Rises with each failover.
    epoch: u64,
    address: Address,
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
            warned_of_minority: AtomicBool::new(false),
        }
    }

    /// The URL without a password.
    pub(super) fn name(&self) -> String {
        let first = self.sentinels.first().map(Address::name).unwrap_or_default();
        format!("{}?sentinelServiceName={}", first.replacen("://", "-sentinel://", 1), self.service)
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

        let grace = self.settings.connect_timeout / 5;
        let deadline = *self.majority_deadline.get_or_init(|| Instant::now() + grace);
        let is_settled = |all: &Vec<Report>| {
            has_majority(all)
                || all.iter().all(|report| report.named.is_some() || report.failure.is_some())
        };
        let settled = async { drop(all.wait_for(is_settled).await) };
        let _ = timeout(deadline - Instant::now(), settled).await;

        if !has_majority(&self.reports.borrow()) {
            self.warn_of_minority();
        }

        current()
    }

    fn warn_of_minority(&self) {
        let has_warned = self.warned_of_minority.swap(true, Ordering::Relaxed);
        if !has_warned {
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
        loop {
            let Err(error) = self.listen(number).await;

            let sentinel = &*self.sentinels[number].name();
            log::debug!(sentinel, %error, "the request to the sentinel failed; trying again");
            self.note(number, Err(error));

            sleep(PAUSE.mul_f64(random.f64())).await;
        }
    }

    /// Polls a sentinel until it fails, and queries it at once when it announces a failover.
    async fn listen(&self, number: usize) -> Result<Infallible, BackendError> {
        let connecting =
            timeout(self.settings.connect_timeout, self.connect(&self.sentinels[number]));
        let connected = connecting.await.map_err(|_| silent())?;
        let mut connection = connected.map_err(|error| of_sentinel(error, &self.service))?;

        loop {
            let reply = timeout(self.settings.attempt, self.query(&mut connection)).await;
            let named = reply.map_err(|_| silent())??;
            self.note(number, Ok(named));

            if mem::take(&mut connection.has_skipped_push) {
                continue;
            }
            if let Ok(Err(error)) = timeout(POLL, connection.next()).await {
                return Err(of_sentinel(error, &self.service));
            }
        }
    }

    /// Connects, and subscribes to failovers where that is possible.
    async fn connect(&self, sentinel: &Address) -> Result<Connection, RedisError> {
        if sentinel.info.redis_settings().protocol() != ProtocolVersion::RESP2 {
            match handshake::open(sentinel, Dialect::Resp3, None, &self.settings, Names::Send).await
            {
                Ok(mut connection) => {
                    connection.send(cmd("SUBSCRIBE").arg(SWITCHED));
                    failure::refusal(connection.next().await)?;
                    return Ok(connection);
                }
                Err(HandshakeError::Hello(_)) => {}
                Err(refusal) => return Err(refusal.into_inner()),
            }
        }

        handshake::open(sentinel, Dialect::Resp2, None, &self.settings, Names::Send)
            .await
            .map_err(HandshakeError::into_inner)
    }

    /// The primary that a sentinel names.
    async fn query(&self, connection: &mut Connection) -> Result<NamedPrimary, BackendError> {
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

        connection.send(cmd("SENTINEL").arg("MASTER").arg(&self.service));
        // In the middle of a failover, this is already the new primary.
        connection.send(cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&self.service));

        let fields = connection.reply().await.map_err(failed("master"))?;
        let fields = HashMap::<String, String>::from_redis_value(fields);
        let address = connection.reply().await.map_err(failed("get-master-addr-by-name"))?;
        let address = <(String, u16)>::from_redis_value(address);

        let (host, port) = address.map_err(|_| unreadable_reply())?;
        let epoch = fields.ok().and_then(|fields| fields.get("config-epoch")?.parse().ok());
        Ok(NamedPrimary {
            epoch: epoch.unwrap_or(0),
            address: self.template.announced(&host, port),
        })
    }

    fn note(&self, number: usize, reply: Result<NamedPrimary, BackendError>) {
        let primary = || outcome(&self.reports.borrow())?.ok();
        let before = primary();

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
            && !before.is_same(&now)
        {
            log::warn!(
                before = &*before.name(),
                now = &*now.name(),
                "another server is the primary"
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

    fn why_unknown(&self) -> Option<BackendError> {
        outcome(&self.reports.borrow()).is_none().then(silent)
    }
}

/// Chooses the primary from all reports. Returns an error if all sentinels have failed, and `None`
/// if one may still report.
fn outcome(all: &[Report]) -> Option<Result<Address, BackendError>> {
    // If no sentinel is reachable, use the last report, however old: the primary may still be up.
    let last = || latest(all.iter().filter_map(|report| Some(&report.named.as_ref()?.0)));
    if let Some(named) = latest(all.iter().filter_map(Report::primary)).or_else(last) {
        return Some(Ok(named.address.clone()));
    }

    let failures: Option<Vec<_>> = all.iter().map(|report| report.failure.as_ref()).collect();
    let failures = failures?;

    // A permanent failure is the most useful one to report.
    let failure = failures.iter().find(|error| !error.is_transient()).or(failures.first());
    failure.map(|&error| Err(error.clone()))
}

/// Forgets the reports of unreachable sentinels, if most sentinels are live and agree on another
/// primary. The live ones have a lower epoch after `SENTINEL REMOVE` and `MONITOR`. Returns whether
/// anything was forgotten.
fn forget_outvoted(all: &mut [Report]) -> bool {
    let live = || all.iter().filter(|report| report.failure.is_none()).filter_map(Report::primary);
    let Some(of_live) = latest(live()).map(|named| named.address.clone()) else { return false };

    let votes = live().filter(|named| named.address.is_same(&of_live)).count();
    let is_outvoted = 2 * votes > all.len() && names_another(all, &of_live);
    if !is_outvoted {
        return false;
    }

    for report in all.iter_mut().filter(|report| report.failure.is_some()) {
        report.named = None;
    }
    true
}

/// Whether most sentinels have named a primary, at any time.
fn has_majority(all: &[Report]) -> bool {
    2 * all.iter().filter(|report| report.named.is_some()).count() > all.len()
}

/// Returns the report with the highest epoch. The first one wins a tie, so that clients do not
/// switch back and forth.
fn latest<'a>(named: impl Iterator<Item = &'a NamedPrimary>) -> Option<&'a NamedPrimary> {
    named.reduce(|latest, next| if next.epoch > latest.epoch { next } else { latest })
}

fn names_another(all: &[Report], from: &Address) -> bool {
    matches!(outcome(all), Some(Ok(primary)) if !primary.is_same(from))
}

/// Describes a sentinel's error so that it cannot be mistaken for a server's.
fn of_sentinel(error: RedisError, service: &str) -> BackendError {
    if error.detail().is_some_and(|detail| detail.starts_with("No such master")) {
        let message = format!(
            "the sentinels do not know the service `{service}`; set `sentinelServiceName` to the name in their `sentinel monitor`"
        );
        return BackendError::new(BackendErrorKind::Configuration, message);
    }

    if is_unknown_command(&error) {
        return unreadable_reply();
    }

    if matches!(error.code(), Some("NOAUTH" | "WRONGPASS")) {
        let message = "authentication with the sentinels failed; add `&sentinelPassword=..` to the \
                       URL, and `&sentinelUsername=..` if they require a user";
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
    BackendError::new(BackendErrorKind::Configuration, message)
}

#[cfg(test)]
mod tests {
    use redis::IntoConnectionInfo as _;

    use super::*;

    /// A sentinel that names the server at a port.
    fn names(epoch: u64, port: u16) -> Report {
        let info = ("127.0.0.1", port).into_connection_info().expect("an address");
        let address = Address::new(info, &RedisSettings::default()).expect("valid settings");
        let named = NamedPrimary { epoch, address };
        Report { named: Some((named, Instant::now())), failure: None }
    }

    fn gone(report: Report) -> Report {
        let failure = BackendError::new(BackendErrorKind::Unreachable, "it is gone");
        Report { failure: Some(failure), ..report }
    }

    fn port(all: &[Report]) -> Option<u16> {
        let primary = outcome(all)?.expect("a sentinel names one");
        primary.name().rsplit_once(':')?.1.parse().ok()
    }

    #[test]
    fn latest_configuration_counts() {
        assert_eq!(port(&[names(3, 1), names(4, 2), names(3, 1)]), Some(2));
        assert_eq!(port(&[Report::default(), names(0, 1), gone(Report::default())]), Some(1));
        // Sentinels that disagree within one epoch do not make clients switch back and forth.
        assert_eq!(port(&[names(1, 1), names(1, 2)]), Some(1));
        let others = [Report::default(), gone(Report::default())];
        assert!(outcome(&others).is_none(), "one may still name it");
    }

    /// The remaining sentinel may be cut off from the others, together with the old primary.
    #[test]
    fn word_of_sentinel_outlives_it_for_a_while() {
        assert_eq!(port(&[names(3, 1), gone(names(4, 2))]), Some(2));

        let mut forgotten = gone(names(4, 2));
        if let Some((_, at)) = &mut forgotten.named {
            *at = Instant::from_nanos(0);
        }
        assert_eq!(port(&[names(3, 1), forgotten.clone()]), Some(1));
        assert_eq!(port(&[forgotten]), Some(2), "no sentinel is there");
    }

    #[test]
    fn permanent_failure_is_reported() {
        let wrong = BackendError::new(BackendErrorKind::Configuration, "it has no such service");
        let wrong = Report { named: None, failure: Some(wrong) };
        let outcome = outcome(&[gone(Report::default()), wrong]);
        let error = outcome.expect("all have failed").err().expect("none names a primary");
        assert_eq!(error.kind(), BackendErrorKind::Configuration);
    }
}
