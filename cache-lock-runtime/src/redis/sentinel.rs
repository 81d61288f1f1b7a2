//! The primary of a service, by what its sentinels say.
//!
//! Each sentinel has a connection over which it tells of a failover, and is asked from time to time as well. If they
//! disagree, the one with the latest configuration epoch counts: a sentinel that is cut off from the others
//! still names the primary before. So what a sentinel has said counts for a while after it is gone, and a new manager
//! waits for a majority of the sentinels: the one that responds first may be the one that is cut off.

use std::{
    collections::HashMap,
    convert::Infallible,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use redis::{
    ConnectionAddr, ConnectionInfo, FromRedisValue as _, RedisError, Value,
    aio::{ConnectionLike as _, MultiplexedConnection},
};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::{
    config::{Clients, RedisSettings, at},
    connections::Connections,
    failure::{describe, is_unknown_command},
    greeting::refuses_resp3,
    inbox::refused,
};
use crate::{
    driver::Driver,
    types::{
        error::{BackendError, BackendErrorKind},
        owner::TokenSource,
    },
    util::{clock::Instant, log},
};

/// The time between two questions to a sentinel that tells nothing: its message may be lost, or its machine gone.
const POLL: Duration = Duration::from_secs(1);
/// The longest pause before a sentinel is tried again.
const PAUSE: Duration = Duration::from_secs(1);
/// What a sentinel has said counts for this long after it is gone. Epochs begin anew when an operator sets all
/// sentinels up again, so not for ever.
const MEMORY: Duration = Duration::from_secs(60);

/// What a sentinel publishes after a failover.
const SWITCHED: &str = "+switch-master";

pub(super) struct Sentinels {
    /// What the URL names, without a password.
    pub(super) address: String,
    service: String,
    sentinels: Vec<Clients>,
    /// The settings of a connection to the primary. The address is a sentinel's.
    pub(super) primary: ConnectionInfo,
    settings: RedisSettings,
    /// By their numbers.
    heard: watch::Sender<Vec<Heard>>,
    begun: AtomicBool,
    /// Until when connection attempts wait for a majority. It counts from the first response that names a primary.
    majority_deadline: OnceLock<Instant>,
    warned_of_minority: AtomicBool,
}

/// What is heard of a sentinel.
#[derive(Clone, Default)]
struct Heard {
    /// What it has said last, and when.
    named: Option<(NamedPrimary, Instant)>,
    /// Why it says nothing now.
    failure: Option<BackendError>,
}

impl Heard {
    /// The primary that it names, if its word counts still.
    fn primary(&self) -> Option<&NamedPrimary> {
        let (named, at) = self.named.as_ref()?;
        (self.failure.is_none() || Instant::now() < *at + MEMORY).then_some(named)
    }
}

#[derive(Clone)]
struct NamedPrimary {
    /// Rises with each failover.
    epoch: u64,
    address: ConnectionAddr,
    clients: Arc<Clients>,
}

impl Sentinels {
    pub(super) fn new(
        service: String,
        sentinels: Vec<Clients>,
        primary: ConnectionInfo,
        settings: RedisSettings,
    ) -> Self {
        let first = sentinels.first().map_or("", |first| &first.server);
        let address = first.replacen("://", "-sentinel://", 1);
        Self {
            address: format!("{address}?sentinelServiceName={service}"),
            service,
            heard: watch::Sender::new(vec![Heard::default(); sentinels.len()]),
            sentinels,
            primary,
            settings,
            begun: AtomicBool::new(false),
            majority_deadline: OnceLock::new(),
            warned_of_minority: AtomicBool::new(false),
        }
    }

    /// The primary that is named now. Waits until a sentinel names one, or none is left that might. Then it waits for a
    /// majority while other sentinels may still respond, for a fifth of the connect timeout at most.
    pub(super) async fn primary(
        self: &Arc<Self>,
        connections: &Arc<Connections>,
    ) -> Result<Arc<Clients>, BackendError> {
        self.begin(connections);
        let mut all = self.heard.subscribe();
        // The sender is a part of `self`, so the wait does not fail.
        drop(all.wait_for(|heard| outcome(heard).is_some()).await);
        let current = || outcome(&self.heard.borrow()).unwrap_or_else(|| Err(silent()));
        current()?;
        let deadline =
            *self.majority_deadline.get_or_init(|| Instant::now() + self.settings.opening / 5);
        let is_settled = |all: &Vec<Heard>| {
            has_majority(all)
                || all.iter().all(|heard| heard.named.is_some() || heard.failure.is_some())
        };
        connections.driver.within(deadline, async { drop(all.wait_for(is_settled).await) }).await;
        if !has_majority(&self.heard.borrow())
            && !self.warned_of_minority.swap(true, Ordering::Relaxed)
        {
            log::warn!(
                server = &*self.address,
                "no majority of the URL's sentinels responded; using the primary reported by those that did"
            );
        }
        current()
    }

    pub(super) fn are_silent(&self) -> bool {
        outcome(&self.heard.borrow()).is_none()
    }

    pub(super) async fn moved(&self, from: &Clients) {
        let mut all = self.heard.subscribe();
        let _ = all.wait_for(|heard| names_another(heard, from)).await;
    }

    pub(super) fn have_moved(&self, from: &Clients) -> bool {
        names_another(&self.heard.borrow(), from)
    }

    /// Has each sentinel followed by a task of the manager's thread, which ends with it.
    fn begin(self: &Arc<Self>, connections: &Arc<Connections>) {
        let Some(runtime) = connections.driver.handle() else { return };
        if self.begun.swap(true, Ordering::Relaxed) {
            return;
        }
        for number in 0..self.sentinels.len() {
            let (sentinels, connections) = (Arc::clone(self), Arc::downgrade(connections));
            runtime.spawn(Follower { sentinels, number, connections }.run());
        }
    }

    /// The primary that a sentinel names. `Err` if it names none.
    async fn ask(
        &self,
        connection: &mut MultiplexedConnection,
    ) -> Result<NamedPrimary, BackendError> {
        let failed = |error| of_sentinel(error, &self.service);
        let mut questions = redis::pipe();
        questions.cmd("SENTINEL").arg("MASTER").arg(&self.service);
        // In the middle of a failover this is the new one already.
        questions.cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(&self.service);
        let answers = connection.req_packed_commands(&questions, 0, 2).await.map_err(failed)?;
        let [described, address] =
            <[Value; 2]>::try_from(answers).map_err(|_| unreadable_answer())?;
        let described = described.extract_error().map_err(failed)?;
        let described = HashMap::<String, String>::from_redis_value(described);
        let (host, port) =
            <(String, u16)>::from_redis_value(address.extract_error().map_err(failed)?)
                .map_err(|_| unreadable_answer())?;
        let epoch = described.ok().and_then(|fields| fields.get("config-epoch")?.parse().ok());
        let primary = at(&self.primary, host, port);
        let clients = match self.known(primary.addr()) {
            Some(clients) => clients,
            None => Clients::new(&primary, self.settings.tls.as_ref())?.into(),
        };
        Ok(NamedPrimary { epoch: epoch.unwrap_or(0), address: primary.addr().clone(), clients })
    }

    /// What each sentinel answers to a question about the service, over a connection of its own.
    pub(super) async fn ask_each(
        &self,
        question: &str,
        driver: &Driver,
    ) -> Vec<(String, Result<Value, BackendError>)> {
        let mut command = redis::cmd("SENTINEL");
        command.arg(question).arg(&self.service);
        let mut answers = Vec::with_capacity(self.sentinels.len());
        for sentinel in &self.sentinels {
            let asking = async {
                let mut connection = connect(sentinel, &Arc::default()).await?;
                connection.send_packed_command(&command).await?.extract_error()
            };
            let answer = driver.within(Instant::now() + self.settings.opening, asking).await;
            let answer = answer.map_or_else(|| Err(silent()), |answer| answer.map_err(describe));
            answers.push((sentinel.server.clone(), answer));
        }
        answers
    }

    /// The clients of a server that was named before: certificates are read once.
    fn known(&self, address: &ConnectionAddr) -> Option<Arc<Clients>> {
        let heard = self.heard.borrow();
        let mut named = heard.iter().filter_map(|heard| Some(&heard.named.as_ref()?.0));
        named.find(|named| named.address == *address).map(|named| Arc::clone(&named.clients))
    }
}

/// Follows one sentinel, for as long as there are connections. On the manager's thread, whose runtime no user can
/// block, so its own timers do.
struct Follower {
    sentinels: Arc<Sentinels>,
    number: usize,
    connections: Weak<Connections>,
}

impl Follower {
    async fn run(self) {
        let mut random = Rng::with_seed(TokenSource::number());
        while self.connections.strong_count() > 0 {
            let Err(error) = self.listen().await;
            let sentinel = &*self.sentinels.sentinels[self.number].server;
            log::debug!(sentinel, %error, "the request to the sentinel failed; trying again");
            self.note(Err(error));
            sleep(PAUSE.mul_f64(random.f64())).await;
        }
    }

    /// Asks the sentinel again and again, and when it tells of a failover, until it does not answer.
    async fn listen(&self) -> Result<Infallible, BackendError> {
        let Sentinels { sentinels, settings, service, .. } = &*self.sentinels;
        let told = Arc::new(Notify::new());
        let connecting = timeout(settings.opening, connect(&sentinels[self.number], &told)).await;
        let connected = connecting.map_err(|_| silent())?;
        let mut connection = connected.map_err(|error| of_sentinel(error, service))?;
        loop {
            let asked = timeout(settings.attempt, self.sentinels.ask(&mut connection)).await;
            self.note(Ok(asked.map_err(|_| silent())??));
            if self.connections.strong_count() == 0 {
                return Err(silent());
            }
            let _ = timeout(POLL, told.notified()).await;
        }
    }

    /// Takes note of what the sentinel says, and retires connections to a server that is the primary no more.
    fn note(&self, said: Result<NamedPrimary, BackendError>) {
        let primary = || outcome(&self.sentinels.heard.borrow())?.ok();
        let before = primary();
        self.sentinels.heard.send_modify(|all| {
            // The first success after an outage: the other sentinels may be back as well, and are waited for.
            let is_first = said.is_ok() && all.iter().all(|heard| heard.named.is_none());
            if is_first && all[self.number].failure.is_some() {
                all.fill(Heard::default());
            }
            let heard = &mut all[self.number];
            match said {
                Ok(named) => *heard = Heard { named: Some((named, Instant::now())), failure: None },
                Err(failure) => heard.failure = Some(failure),
            }
        });
        if let (Some(before), Some(now)) = (before, primary())
            && before.server != now.server
        {
            log::warn!(
                before = &*before.server,
                now = &*now.server,
                "another server is the primary"
            );
        }
        if let Some(connections) = self.connections.upgrade() {
            connections.retire_moved();
        }
    }
}

/// Connects to a sentinel. It wakes `told` with all that it says unasked.
async fn connect(
    sentinel: &Clients,
    told: &Arc<Notify>,
) -> Result<MultiplexedConnection, RedisError> {
    let config = sentinel.config();
    let receiver = Arc::clone(told);
    let listening = config.clone().set_push_sender(move |_| {
        receiver.notify_one();
        Ok::<(), Infallible>(())
    });
    match sentinel.usual.get_multiplexed_async_connection_with_config(&listening).await {
        Ok(mut connection) => {
            // If it may not subscribe, it is asked from time to time alone.
            refused(connection.subscribe(SWITCHED).await)?;
            Ok(connection)
        }
        Err(error) if refuses_resp3(&error) => {
            sentinel.resp2.get_multiplexed_async_connection_with_config(&config).await
        }
        Err(error) => Err(error),
    }
}

/// The primary by all that is heard; an error if all sentinels have failed. `None` if one may still name it.
fn outcome(all: &[Heard]) -> Option<Result<Arc<Clients>, BackendError>> {
    // The last word, however old, if no sentinel is there: the primary may be well.
    let last = || latest(all.iter().filter_map(|heard| Some(&heard.named.as_ref()?.0)));
    if let Some(named) = latest(all.iter().filter_map(Heard::primary)).or_else(last) {
        return Some(Ok(Arc::clone(&named.clients)));
    }
    let failures: Option<Vec<_>> = all.iter().map(|heard| heard.failure.as_ref()).collect();
    let failures = failures?;
    // A failure that does not pass says most.
    let telling = failures.iter().find(|error| !error.is_transient()).or(failures.first());
    telling.map(|&error| Err(error.clone()))
}

/// Whether most sentinels have named a primary, at any time.
fn has_majority(all: &[Heard]) -> bool {
    2 * all.iter().filter(|heard| heard.named.is_some()).count() > all.len()
}

/// Of several with one epoch the first counts, or clients would go to and fro.
fn latest<'a>(named: impl Iterator<Item = &'a NamedPrimary>) -> Option<&'a NamedPrimary> {
    named.reduce(|latest, next| if next.epoch > latest.epoch { next } else { latest })
}

fn names_another(all: &[Heard], from: &Clients) -> bool {
    matches!(outcome(all), Some(Ok(primary)) if primary.server != from.server)
}

/// A sentinel's error, in words that tell it from one of the servers.
fn of_sentinel(error: RedisError, service: &str) -> BackendError {
    if error.detail().is_some_and(|said| said.starts_with("No such master")) {
        let message = format!(
            "the sentinels do not know the service `{service}`; set `sentinelServiceName` to the name in their `sentinel monitor`"
        );
        return BackendError::new(BackendErrorKind::Configuration, message);
    }
    if is_unknown_command(&error) {
        return unreadable_answer();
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

pub(super) fn silent() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "no sentinel responded")
}

fn unreadable_answer() -> BackendError {
    let message = "this endpoint is not a sentinel; use the sentinels' ports in the URL";
    BackendError::new(BackendErrorKind::Configuration, message)
}

#[cfg(test)]
mod tests {
    use redis::IntoConnectionInfo as _;

    use super::*;

    /// A sentinel that names the server at a port.
    fn names(epoch: u64, port: u16) -> Heard {
        let info = ("127.0.0.1", port).into_connection_info().expect("an address");
        let clients = Clients::new(&info, None).expect("valid settings").into();
        let named = NamedPrimary { epoch, address: info.addr().clone(), clients };
        Heard { named: Some((named, Instant::now())), failure: None }
    }

    fn gone(heard: Heard) -> Heard {
        let failure = BackendError::new(BackendErrorKind::Unreachable, "it is gone");
        Heard { failure: Some(failure), ..heard }
    }

    fn port(all: &[Heard]) -> Option<u16> {
        let primary = outcome(all)?.expect("a sentinel names one");
        primary.server.rsplit_once(':')?.1.parse().ok()
    }

    #[test]
    fn latest_configuration_counts() {
        assert_eq!(port(&[names(3, 1), names(4, 2), names(3, 1)]), Some(2));
        assert_eq!(port(&[Heard::default(), names(0, 1), gone(Heard::default())]), Some(1));
        // Sentinels that disagree within one epoch do not make clients go to and fro.
        assert_eq!(port(&[names(1, 1), names(1, 2)]), Some(1));
        let others = [Heard::default(), gone(Heard::default())];
        assert!(outcome(&others).is_none(), "one may still name it");
    }

    /// The one that is left may be cut off from the others, with the old primary.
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
    fn failure_that_does_not_pass_is_told() {
        let wrong = BackendError::new(BackendErrorKind::Configuration, "it has no such service");
        let wrong = Heard { named: None, failure: Some(wrong) };
        let outcome = outcome(&[gone(Heard::default()), wrong]);
        let error = outcome.expect("all have failed").err().expect("none names a primary");
        assert_eq!(error.kind(), BackendErrorKind::Configuration);
    }
}
