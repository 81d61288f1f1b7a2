//! Runs the service, from its options to its shutdown.

use std::env::{self, VarError};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use cache_lock::LockManager;
use example_support::{ServerUrl, Signal, Unusable, mongodb_at, print, shutdown_signal};
use metrics_exporter_prometheus::BuildError;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use crate::app::{AppState, Settings, StartError};
use crate::auth::{HashError, Passwords, Secret, WeakSecret};
use crate::cli::Options;
use crate::clock::Clock;
use crate::domain::{Email, FieldError, Password, Role, User, UserId};
use crate::limits::{Rate, Rates};
use crate::repository::{LocalRepository, MongoRepository, Repository, RepositoryError};
use crate::samples::Samples;
use crate::{demo, metrics, server};

const SECRET: &str = "BOOKING_JWT_SECRET";
const ORGANISER_PASSWORD: &str = "BOOKING_ORGANISER_PASSWORD";

/// Why the command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The arguments are invalid or conflict.
    #[error("{0}")]
    Usage(String),
    /// The secret is missing.
    #[error(
        "set {SECRET} to 32 random bytes or more, such as `openssl rand -hex 32` prints; --dev needs no secret"
    )]
    NoSecret,
    /// The secret can be guessed.
    #[error("{SECRET} is weak: {0}; use the output of `openssl rand -hex 32`")]
    WeakSecret(#[from] WeakSecret),
    /// A configured server cannot be used.
    #[error(transparent)]
    Unusable(#[from] Unusable),
    /// The repository failed.
    #[error(transparent)]
    Repository(#[from] RepositoryError),
    /// The service cannot start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The metrics recorder cannot be installed.
    #[error("metrics cannot be recorded: {0}")]
    Metrics(#[from] BuildError),
    /// A password cannot be hashed.
    #[error(transparent)]
    Hash(#[from] HashError),
    /// An I/O operation, such as listening, failed.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// Ctrl-C or SIGTERM interrupted the command.
    #[error("{0}")]
    Signal(#[from] Signal),
}

/// Serves until a shutdown is requested.
///
/// # Errors
/// See [`Error`].
pub async fn serve(options: &Options) -> Result<(), Error> {
    let secret = secret(options.dev)?;
    let metrics = metrics::record()?;
    let (repository, locks) = connect(options).await?;
    let settings = settings(options);
    if options.dev {
        demo::seed(&*repository, settings.clock.now()).await?;
    }
    let state = AppState::new(repository, locks, metrics, &secret, settings).await?;
    if !options.dev {
        let samples = Samples::find::<Error>(&*state.repository, &state.passwords).await?;
        state.samples.get_or_init(|| samples);
    }

    let listener = TcpListener::bind(&options.listen).await.map_err(|error| {
        let text = format!(
            "cannot listen on {:?}: {error}; give an address or a name of this machine and a port, \
             such as 127.0.0.1:8080 or localhost:8080",
            options.listen
        );
        io::Error::new(error.kind(), text)
    })?;
    // A supervisor may send SIGTERM as soon as it has read the next line.
    let signal = shutdown_signal();
    let note = if options.dev { demo::NOTE } else { "" };
    print(&format!("booking listens on http://{}\n{note}", listener.local_addr()?));
    if options.servers.missing().is_some() {
        tracing::warn!("locks or data are in memory, so run only one replica");
    }
    let end = async {
        tokio::select! {
            _ = signal => {}
            () = stdin_ended(), if options.end_with_stdin => {}
        }
    };
    server::serve(listener, state, options.limits(), end).await?;
    Ok(())
}

/// Waits until standard input ends, as a pipe does when the process at its other end is gone.
async fn stdin_ended() {
    let (end, ended) = oneshot::channel::<()>();
    // Use a plain thread, since the runtime would wait for a blocking task, and so for the end of
    // the input, at shutdown.
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(end);
    });
    let _ = ended.await;
}

/// Opens an account that may create slots.
///
/// # Errors
/// See [`Error`].
pub async fn create_organiser(options: &Options, email: &str) -> Result<(), Error> {
    let Some(url) = options.servers.mongodb() else {
        return Err(Error::Usage(
            "create-organiser needs a database that outlives it: also give --mongodb".to_owned(),
        ));
    };
    let wrong = |error: FieldError| Error::Usage(format!("{} {}", error.field, error.message));
    let email = Email::parse(email).map_err(wrong)?;
    let password = variable(ORGANISER_PASSWORD)?
        .ok_or_else(|| Error::Usage(format!("set {ORGANISER_PASSWORD}")))?;
    let password = Password::choose(&password, Some(&email)).map_err(wrong)?;
    let repository = mongodb(url, &options.database).await?;
    let hash = Passwords::new(1).await?.hash(password, Ipv4Addr::LOCALHOST.into()).await?;
    let user = User {
        id: UserId::random(),
        email,
        password_hash: hash,
        role: Role::Organiser,
        networks: Vec::new(),
    };
    if repository.insert_user(&user).await? {
        Ok(())
    } else {
        Err(Error::Usage(format!("{} has an account already", user.email)))
    }
}

/// Connects to the repository and the lock store in `options`. A configured server that cannot be
/// used is an error: nothing falls back to memory.
pub(crate) async fn connect(
    options: &Options,
) -> Result<(Arc<dyn Repository>, LockManager), Error> {
    let locks = options.servers.locks().await?;
    let repository: Arc<dyn Repository> = match options.servers.mongodb() {
        Some(url) => Arc::new(mongodb(url, &options.database).await?),
        None => Arc::new(LocalRepository::new()),
    };
    Ok((repository, locks))
}

pub(crate) async fn mongodb(url: &ServerUrl, database: &str) -> Result<MongoRepository, Error> {
    Ok(MongoRepository::open(mongodb_at(url).await?.database(database)).await?)
}

fn secret(dev: bool) -> Result<Secret, Error> {
    match variable(SECRET)? {
        Some(text) => Ok(Secret::new(&text)?),
        None if dev => Ok(Secret::random()),
        None => Err(Error::NoSecret),
    }
}

/// A variable that is set and not empty.
fn variable(name: &str) -> Result<Option<String>, Error> {
    match env::var(name) {
        Ok(text) => Ok(Some(text).filter(|text| !text.is_empty())),
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(Error::Usage(format!("{name} is not UTF-8"))),
    }
}

fn settings(options: &Options) -> Settings {
    let mut settings = Settings {
        per_day: options.per_day,
        horizon_days: options.horizon_days,
        think: Duration::from_millis(options.think_ms.unwrap_or(0)),
        clock: options.now.map_or_else(Clock::system, Clock::set_to),
        token_lifetime: Duration::from_secs(options.token_minutes * 60),
        trust_proxy: options.trust_proxy,
        body_timeout: Duration::from_secs(options.body_seconds),
        ..Settings::default()
    };
    if options.unlimited {
        let never = Rate::new(u32::MAX, Duration::from_mins(1));
        settings.rates = Rates::all(never);
    }
    settings
}
