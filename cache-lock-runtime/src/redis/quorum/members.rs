//! The servers of a quorum: their links, which of them get a request, and how their errors add up.

use std::{sync::Arc, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use smallvec::SmallVec;
use tokio::sync::mpsc;

use super::{admission::Register, presence::Presence};
use crate::{
    driver::Driver,
    redis::{
        node::{
            address::Address,
            link::Link,
            server::{Endpoint, Server},
            settings::RedisSettings,
        },
        route::quorum_url::QuorumServers,
    },
    store::Event,
    types::{
        error::{BackendError, BackendErrorKind},
        owner::TokenSource,
    },
    util::{clock::Instant, log, mutex::Mutex, warn_once::WarnOnce},
};

/// A server that has owed a reply for this long, beyond two of its round trips, gets no further
/// vote while a majority responds. With more, its backlog grows, as the test
/// `stopped_server_builds_no_backlog_and_is_used_again` shows. With less, jitter drops healthy
/// servers.
pub(super) const STALLED: Duration = Duration::from_millis(100);

/// One item for each server, or for some of them.
pub(super) type PerServer<T> = SmallVec<T, 5>;

pub(super) struct Members {
    pub(super) links: Vec<Arc<Link>>,
    /// The addresses, without a password.
    pub(super) name: String,
    pub(super) register: Arc<Register>,
    presence: Mutex<Vec<Presence>>,
    refusal_warnings: Vec<WarnOnce>,
    tokens: Arc<TokenSource>,
    events: mpsc::UnboundedSender<Event>,
}

impl Members {
    pub(super) fn new(
        servers: QuorumServers,
        settings: &RedisSettings,
        driver: &Arc<Driver>,
        tokens: Arc<TokenSource>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let QuorumServers { addresses, restart_wait } = servers;
        let names = Vec::from_iter(addresses.iter().map(|address| address.name()));
        let name = format!("the quorum of {}", names.join(", "));
        let presence = Mutex::new(vec![Presence::Responsive; names.len()]);
        let refusal_warnings = names.iter().map(|_| WarnOnce::default()).collect();
        let register = Register::new(names.into_iter(), restart_wait);

        let link = |(number, address)| {
            let mut server = server(address, settings, &tokens);
            server.admission = Some(register.admission(number));
            Arc::new(Link::new(server, Arc::clone(driver), events.clone(), None))
        };
        let links = addresses.into_iter().enumerate().map(link).collect();

        Self { links, name, register, presence, refusal_warnings, tokens, events }
    }

    /// New links whose connections skip the admission check.
    pub(super) fn unchecked_links(&self, driver: &Arc<Driver>) -> impl Iterator<Item = Arc<Link>> {
        self.links.iter().map(|link| {
            let server =
                server(link.server.endpoint.address.clone(), &link.server.settings, &self.tokens);
            Arc::new(Link::new(server, Arc::clone(driver), self.events.clone(), None))
        })
    }

    pub(super) fn len(&self) -> usize {
        self.links.len()
    }

    pub(super) fn majority(&self) -> usize {
        self.len() / 2 + 1
    }

    /// Whether a majority is impossible without this many servers.
    pub(super) fn is_blocking(&self, servers: usize) -> bool {
        self.len() - servers < self.majority()
    }

    /// The time in which a majority replies, or zero until one has. A server that is down counts
    /// only if the others are no majority.
    pub(super) fn round_trip(&self) -> Duration {
        let mut servers = PerServer::new();
        for (server, presence) in self.presence.lock().iter().enumerate() {
            let round_trip = self.register.round_trip(server);
            if !round_trip.is_zero() {
                let is_down = !matches!(presence, Presence::Responsive);
                servers.push((is_down, round_trip));
            }
        }
        servers.sort_unstable();

        let nearest = servers.get(..self.majority()).unwrap_or_default();
        nearest.iter().map(|(_, round_trip)| *round_trip).max().unwrap_or_default()
    }

    /// Whether a vote may be a plain `SET`. A restricted user might be unable to release such a
    /// vote, and the rights are unknown until the servers have replied.
    pub(super) fn may_set(&self) -> bool {
        !self.round_trip().is_zero()
            && self.links.iter().all(|link| !link.server.capabilities.rights().is_restricted)
    }

    /// Logs that a server refuses votes, once until it has granted one again. No call fails, so an
    /// operator would not notice.
    pub(super) fn note_refusal(&self, server: usize, refusal: Option<&BackendError>) {
        let warning = &self.refusal_warnings[server];
        let Some(error) = refusal else { return warning.reset() };

        if warning.admit() {
            log::warn!(server = self.links[server].server.name(), %error, "a server of the quorum refuses locks");
        }
    }

    /// The servers that respond, and the others. Logs the changes.
    pub(super) fn survey(&self, now: Instant) -> (PerServer<usize>, PerServer<usize>) {
        let is_responsive = |server: &usize| {
            let stalled_after = STALLED + self.register.round_trip(*server) * 2;
            self.links[*server].is_responsive(now - stalled_after)
        };
        let (responsive, others): (PerServer<_>, PerServer<_>) =
            (0..self.len()).partition(is_responsive);

        let mut changes = Vec::new();
        for (server, presence) in self.presence.lock().iter_mut().enumerate() {
            if let Some(change) = presence.update(responsive.contains(&server), now) {
                changes.push((server, change));
            }
        }

        // Outside the mutex, since each caller needs it, and a log may block.
        for (server, change) in changes {
            change.log(self.links[server].server.name());
        }

        (responsive, others)
    }

    /// The servers that get the next vote at once: those that respond if they are a majority, and
    /// otherwise all.
    pub(super) fn to_ask(&self, now: Instant) -> PerServer<usize> {
        let (responsive, others) = self.survey(now);
        if responsive.len() < self.majority() {
            return (0..self.len()).collect();
        }

        for link in others.into_iter().map(|server| &self.links[server]) {
            link.keep_trying_until(now + link.server.settings.attempt);
        }
        responsive
    }

    pub(super) fn locate(&self, server: usize, error: BackendError) -> BackendError {
        error.at("server", self.links[server].server.name())
    }

    /// One error for the failures of several servers. It is permanent only if the permanent ones
    /// alone prevent a majority.
    pub(super) fn summarize(&self, errors: Vec<BackendError>) -> BackendError {
        let permanent_errors = errors.iter().filter(|error| !error.is_transient()).count();
        let is_permanent = self.is_blocking(permanent_errors);

        let cause = errors.iter().find(|error| error.is_transient() != is_permanent);
        let kind = cause.map_or(BackendErrorKind::Unavailable, BackendError::kind);
        let cause = cause
            .or(errors.first())
            .map_or_else(|| "the servers disagree".to_owned(), ToString::to_string);

        no_majority(kind, self.len(), &cause)
    }

    /// Connects to all servers. A majority must be usable, and the URL must name independent
    /// servers.
    pub(super) async fn connect(
        &self,
        driver: &Driver,
        mut give_up: Instant,
    ) -> Result<(), BackendError> {
        let connect =
            move |server: usize| async move { (server, self.links[server].connect(give_up).await) };
        let mut results: FuturesUnordered<_> = (0..self.len()).map(connect).collect();

        let mut errors = Vec::new();
        let mut reached = 0;
        let mut silent = Vec::from_iter(0..self.len());
        while let Some((server, result)) =
            driver.within(give_up + STALLED, results.next()).await.flatten()
        {
            silent.retain(|other| *other != server);
            match result.map_err(|error| self.locate(server, error)) {
                Err(error) if self.register.is_misnamed(server) => return Err(error),
                Err(error) if !self.register.is_waiting(server) => {
                    errors.push(error);
                    continue;
                }
                Err(error) => log::warn!(%error, "a server of the quorum is not ready yet"),
                Ok(()) => {}
            }

            reached += 1;
            if reached == self.majority() {
                // A silent minority must not hold up the start for long.
                give_up = give_up.min(Instant::now() + self.links[server].server.settings.attempt);
            }
        }

        let silence =
            BackendError::new(BackendErrorKind::Unavailable, "the server did not respond");
        errors.extend(silent.into_iter().map(|server| self.locate(server, silence.clone())));

        if reached < self.majority() {
            return Err(self.summarize(errors));
        }

        if reached < self.len() {
            let error = Vec::from_iter(errors.iter().map(ToString::to_string)).join("; ");
            log::warn!(
                reached,
                servers = self.len(),
                error,
                "some servers of the quorum cannot be used"
            );
        }

        Ok(())
    }
}

pub(super) fn no_majority(kind: BackendErrorKind, servers: usize, cause: &str) -> BackendError {
    BackendError::new(kind, format!("no majority of the {servers} servers: {cause}"))
}

fn server(address: Address, settings: &RedisSettings, tokens: &Arc<TokenSource>) -> Server {
    let endpoint = Endpoint { name: address.name(), address, failover: None, sharded: Some(false) };
    Server::new(endpoint, settings.clone(), Arc::clone(tokens))
}
