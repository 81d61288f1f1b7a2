//! Credentials, and the user's function that provides them.

use std::{error::Error, fmt, pin::Pin, sync::Arc, time::Duration};

use redis::{Cmd, RedisConnectionInfo};
use tokio::task::JoinSet;

use crate::types::error::{BackendError, BackendErrorKind};

/// A user and password for the server, returned by the provider of
/// [`LockManagerBuilder::credentials`](crate::LockManagerBuilder::credentials).
#[derive(Clone)]
pub struct Credentials {
    user: Option<String>,
    password: String,
    lifetime: Option<Duration>,
}

impl Credentials {
    pub(super) fn secret(&self) -> &str {
        &self.password
    }

    /// Creates credentials for a user, with a password or an access token.
    #[must_use]
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some(user.into()), ..Self::password(password) }
    }

    /// Creates credentials for the default user.
    #[must_use]
    pub fn password(password: impl Into<String>) -> Self {
        Self { user: None, password: password.into(), lifetime: None }
    }

    /// Sets how long from now the server accepts these credentials.
    ///
    /// Open connections get new credentials after three quarters of this time. By default,
    /// credentials are valid for the life of a connection.
    #[must_use]
    pub fn valid_for(mut self, lifetime: Duration) -> Self {
        self.lifetime = Some(lifetime);
        self
    }

    /// How long until a connection needs new credentials. A later renewal leaves less time for
    /// retries, and an earlier one calls the provider more often.
    pub(super) fn renewal(&self) -> Option<Duration> {
        self.lifetime.map(|lifetime| lifetime / 4 * 3)
    }

    /// The credentials of a URL. A user without a password is not sent.
    pub(super) fn of(info: &RedisConnectionInfo) -> Option<Self> {
        let user = info.username().map(str::to_owned);
        Some(Self { user, ..Self::password(info.password()?) })
    }

    /// `None` if there is no user to leave out.
    pub(super) fn without_user(&self) -> Option<Self> {
        self.user.as_ref().map(|_| Self { user: None, ..self.clone() })
    }

    pub(super) fn add_to_hello(&self, hello: &mut Cmd) {
        hello.arg("AUTH").arg(self.user.as_deref().unwrap_or("default")).arg(&self.password);
    }

    /// Authenticates an open connection.
    pub(super) fn command(&self) -> Cmd {
        redis::cmd("AUTH").arg(&self.user).arg(&self.password).take()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The user may be a password that was swapped with it.
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

type Given = Result<Credentials, Box<dyn Error + Send + Sync>>;
type CredentialsFuture = Pin<Box<dyn Future<Output = Given> + Send>>;

#[derive(Clone)]
pub(crate) struct CredentialsProvider {
    provide: Arc<dyn Fn() -> CredentialsFuture + Send + Sync>,
}

impl CredentialsProvider {
    pub(crate) fn new<F, E>(provider: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let provide = move || -> CredentialsFuture {
            let giving = provider();
            Box::pin(async move { giving.await.map_err(Into::into) })
        };
        Self { provide: Arc::new(provide) }
    }

    /// Calls the provider in a task on the current runtime.
    ///
    /// # Cancel safety
    /// The provider is cancelled.
    pub(super) async fn fetch(&self) -> Result<Credentials, BackendError> {
        let mut task = JoinSet::new();
        let provide = Arc::clone(&self.provide);
        task.spawn(async move { provide().await });

        match task.join_next().await {
            Some(Ok(given)) => given.map_err(|error| failed(&error.to_string())),
            _ => Err(failed("it panicked")),
        }
    }
}

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsProvider").finish_non_exhaustive()
    }
}

fn failed(why: &str) -> BackendError {
    let message = format!("the credentials provider failed: {why}");
    BackendError::new(BackendErrorKind::Credentials, message)
}

/// Reports rejected credentials. During a password rotation, the server may soon accept them, or
/// the provider may return others.
pub(super) fn refused(refusal: &BackendError) -> BackendError {
    let message = format!("the server rejected the credentials from the provider: {refusal}");
    BackendError::new(BackendErrorKind::Credentials, message)
}

/// The error for a connection attempt that timed out waiting for the provider.
pub(super) fn overdue() -> BackendError {
    let message = "the credentials provider timed out";
    BackendError::new(BackendErrorKind::Credentials, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_renewed_before_they_end() {
        let credentials = Credentials::new("app", "hunter2");
        assert_eq!(credentials.renewal(), None);
        assert!(!format!("{credentials:?}").contains("hunter2"));

        let credentials = credentials.valid_for(Duration::from_mins(1));
        assert_eq!(credentials.renewal(), Some(Duration::from_secs(45)));
    }
}
