//! The connection to a run's Redis server, and the error for an unusable server.

use std::time::Duration;

use cache_lock::{LockError, LockManager};

use crate::url::ServerUrl;

/// A server that does not respond within this timeout counts as unreachable.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// A configured server cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Unusable(String);

/// Connects a lock manager to the Redis server at `url`.
///
/// # Errors
/// [`Unusable`] within five seconds.
pub async fn locks_on(url: &ServerUrl) -> Result<LockManager, Unusable> {
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, LockManager::connect(url.secret())).await
    {
        Ok(Ok(locks)) => return Ok(locks),
        // The error for an invalid URL already includes the URL.
        Ok(Err(LockError::Connect { server, source, .. }))
            if source.to_string().contains(&*server) =>
        {
            return Err(Unusable(format!("Redis cannot be used: {source}")));
        }
        // The outer error names the server too. Use only its source, and show the URL as the user
        // wrote it.
        Ok(Err(LockError::Connect { source, .. })) => source.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => timeout_message(),
    };
    Err(unusable("Redis", url, &why))
}

pub(crate) fn timeout_message() -> String {
    format!("no response within {CONNECT_TIMEOUT:?}")
}

/// Builds the error for an unusable server. `what` is the kind of server, such as "Redis".
#[must_use]
pub fn unusable(what: &str, url: &ServerUrl, reason: &str) -> Unusable {
    Unusable(format!("{what} at {url} cannot be used: {reason}"))
}
