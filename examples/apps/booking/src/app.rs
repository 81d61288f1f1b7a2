//! Assembles the service from its state, its routes and its middleware.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use cache_lock::LockManager;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio_util::sync::CancellationToken;
use tower_http::catch_panic::CatchPanicLayer;

use crate::auth::{HashError, Networks, Passwords, Secret, Tokens};
use crate::booking::Bookings;
use crate::clock::Clock;
use crate::domain::Window;
use crate::events::Days;
use crate::limits::{Limits, Rates};
use crate::repository::Repository;
use crate::samples::Samples;
use crate::{api, middleware, openapi, page};

/// The settings of a service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The maximum number of slots that one user may book on one day.
    pub per_day: u64,
    /// Time between reading a slot and booking it.
    pub think: Duration,
    /// How many days ahead a slot may start; `None` is no limit.
    pub horizon_days: Option<u16>,
    /// The source of the current time.
    pub clock: Clock,
    /// How long a token lasts.
    pub token_lifetime: Duration,
    /// How often logins and registrations may be tried.
    pub rates: Rates,
    /// Whether the service is behind a trusted proxy, whose `X-Forwarded-For` gives the client's
    /// address.
    pub trust_proxy: bool,
    /// How long a request's body may take.
    pub body_timeout: Duration,
    /// The timeout from the request's head to the response's head.
    pub request_timeout: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            per_day: 3,
            think: Duration::ZERO,
            horizon_days: None,
            clock: Clock::system(),
            token_lifetime: Duration::from_mins(30),
            rates: Rates::default(),
            trust_proxy: false,
            body_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
        }
    }
}

impl Settings {
    /// When a slot that is created now may start.
    #[must_use]
    pub fn window(&self) -> Window {
        let horizon = self.horizon_days.map(|days| time::Duration::days(days.into()));
        Window::ahead_of(self.clock.now(), horizon.unwrap_or(time::Duration::MAX))
    }
}

/// The state that all handlers share. Cloning it is cheap.
#[derive(Debug, Clone)]
pub struct AppState(Arc<Shared>);

/// The parts of [`AppState`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Shared {
    /// Users and slots.
    pub repository: Arc<dyn Repository>,
    /// Books and cancels.
    pub bookings: Bookings,
    /// Live updates of each day's slots.
    pub days: Days,
    /// Hashes passwords.
    pub passwords: Passwords,
    /// Marks the networks from which users log in.
    pub networks: Networks,
    /// Makes and verifies tokens.
    pub tokens: Tokens,
    /// The rate limits of logins and registrations.
    pub limits: Limits,
    /// The metrics of the process.
    pub metrics: PrometheusHandle,
    /// Locks.
    pub locks: LockManager,
    /// Cancelled when the shutdown begins, so that streams end.
    pub ended: CancellationToken,
    /// The settings.
    pub settings: Settings,
    /// Set only in production.
    pub(crate) samples: OnceLock<Samples>,
}

impl std::ops::Deref for AppState {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

/// Why the service could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Passwords cannot be hashed.
    #[error(transparent)]
    Hash(#[from] HashError),
    /// Networks cannot be marked.
    #[error("networks cannot be marked: {0}")]
    Network(#[from] hmac::digest::InvalidLength),
    /// Tokens cannot be signed.
    #[error("tokens cannot be signed: {0}")]
    Token(#[from] jsonwebtoken::errors::Error),
}

impl AppState {
    /// Creates the state of a service on `repository` and `locks`, which exposes `metrics`.
    ///
    /// # Errors
    /// [`StartError`].
    pub async fn new(
        repository: Arc<dyn Repository>,
        locks: LockManager,
        metrics: PrometheusHandle,
        secret: &Secret,
        settings: Settings,
    ) -> Result<Self, StartError> {
        let ended = CancellationToken::new();
        let days = Days::new(repository.clone(), ended.clone(), &settings);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let passwords = Passwords::new(cores).await?;
        let bookings = Bookings::new(repository.clone(), locks.clone(), days.clone(), &settings);
        Ok(Self(Arc::new(Shared {
            repository,
            bookings,
            days,
            passwords,
            networks: Networks::new(secret)?,
            tokens: Tokens::new(secret, settings.token_lifetime, settings.clock)?,
            limits: Limits::new(&settings.rates),
            metrics,
            locks,
            ended,
            settings,
            samples: OnceLock::new(),
        })))
    }
}

/// The peer address of a connection. The server stores it in each request's extensions.
#[derive(Debug, Clone, Copy)]
pub struct Peer(pub IpAddr);

/// Marks a request that came on a reserve connection of a full server. It may only query health and
/// metrics.
#[derive(Debug, Clone, Copy)]
pub struct Reserved;

/// All routes of the service, with their middleware.
pub fn router(state: AppState) -> Router {
    let (json, described) = api::routes().split_for_parts();
    Router::new()
        .merge(json)
        .merge(openapi::routes(described))
        .merge(page::routes())
        .fallback(middleware::not_found)
        .method_not_allowed_fallback(middleware::method_not_allowed)
        // The last layer is the outermost.
        .layer(from_fn_with_state(state.clone(), middleware::bound))
        .layer(from_fn(middleware::admit))
        .layer(CatchPanicLayer::custom(middleware::panicked))
        .layer(from_fn_with_state(state.clone(), page::show_problems))
        .layer(from_fn(middleware::secure))
        .layer(from_fn_with_state(state.clone(), middleware::observe))
        .with_state(state)
}
