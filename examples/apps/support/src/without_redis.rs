//! Stubs for a build without the Redis store, which is a large part of what there is to compile.

use cache_lock::LockManager;

use crate::{
    services::{Counted, Unusable, unusable},
    url::ServerUrl,
};

/// Fails, because this build cannot lock on Redis.
///
/// # Errors
/// [`Unusable`], always; it says how to build with Redis.
pub async fn locks_on(url: &ServerUrl) -> Result<LockManager, Unusable> {
    let remedy = "this build lacks the cargo feature `redis`; add `--features redis`, or leave out \
                  --redis and REDIS_URL";
    Err(unusable("Redis", url, remedy))
}

/// A stub for a server's statistics.
#[derive(Debug, Clone)]
pub struct RedisStats(!);

impl RedisStats {
    /// Returns `None`, as for a server that denies its statistics.
    pub async fn connect(_url: &ServerUrl, _counted: Counted) -> Option<Self> {
        None
    }

    /// A stub for the server's version.
    pub async fn version(&self) -> Option<String> {
        match self.0 {}
    }

    /// A stub for the number of commands.
    pub async fn count(&self) -> Option<u64> {
        match self.0 {}
    }
}
