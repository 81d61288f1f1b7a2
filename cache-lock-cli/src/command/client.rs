//! Sends Redis commands to the server that stores the locks.

use std::time::Duration;

use cache_lock::{
    LockManager,
    private::{records::ServerHandle, warning},
};
use redis::{Cmd, FromRedisValue, Value};

use crate::{error::Error, server::Server};

/// Generous, because a script may read the records of hundreds of locks on a busy server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to the store given on the command line. A quorum need not have a majority now.
pub(super) async fn connect(server: &Server) -> Result<LockManager, Error> {
    if let Err(error) = server.check_outer_namespace() {
        tracing::warn!(warning = warning::SUSPICIOUS_INPUT, "{error}");
    }

    // An operator needs these commands most on a server that is set up wrongly.
    let builder = server.builder()?.attempt_timeout(RESPONSE_TIMEOUT).allow_eviction(true);
    let url = server.url()?;

    let error = match builder.clone().connect(url).await {
        Ok(locks) => return Ok(locks),
        Err(error) => Error::from(error),
    };

    let is_usage_error = error.exit_code() == crate::error::USAGE;
    match builder.connect_lazy(url) {
        Ok(locks) if locks.restart_wait().is_some() && !is_usage_error => Ok(locks),
        _ => Err(error),
    }
}

/// The recipient of a command: one server, or a manager, which picks any primary of a cluster.
pub(super) trait Target {
    async fn send(&self, command: Cmd) -> Result<Value, Error>;
}

impl Target for LockManager {
    async fn send(&self, command: Cmd) -> Result<Value, Error> {
        // A manager from `connect` always has a server.
        Ok(self.command(command).await.ok_or(Error::NoServer)??)
    }
}

impl Target for ServerHandle {
    async fn send(&self, command: Cmd) -> Result<Value, Error> {
        Ok(self.command(command).await?)
    }
}

/// Sends a command and parses its reply.
pub(super) async fn query<T: FromRedisValue>(
    target: &impl Target,
    command: Cmd,
) -> Result<T, Error> {
    Ok(T::from_redis_value(target.send(command).await?)?)
}

/// Builds a command from its name and arguments.
pub(super) fn command(words: &[&str]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(word);
    }
    command
}
