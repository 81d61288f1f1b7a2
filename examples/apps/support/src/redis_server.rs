//! The connection to a run's Redis server.

use cache_lock::{LockError, LockManager};

use crate::{
    services::{CONNECT_TIMEOUT, Unusable, timeout_message, unusable},
    url::ServerUrl,
};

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
