//! Commands to the server that keeps the locks.

use std::time::Duration;

use cache_lock::{LockManager, private::records::ServerHandle};
use redis::{Cmd, FromRedisValue, Value};

use crate::{error::Error, server::Server};

/// A script may read the records of hundreds of locks, on a server that has other work.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to the server of the command line.
pub(super) async fn connect(server: &Server) -> Result<LockManager, Error> {
    let locks = server.builder()?.attempt_timeout(RESPONSE_TIMEOUT);
    Ok(locks.connect(server.url()?).await?)
}

/// What takes commands: one server, or a manager, which picks any primary of a cluster.
pub(super) trait Target {
    async fn send(&self, command: Cmd) -> Result<Value, Error>;
}

impl Target for LockManager {
    async fn send(&self, command: Cmd) -> Result<Value, Error> {
        // A manager that `connect` has made is on a server.
        Ok(self.command(command).await.ok_or(Error::NoServer)??)
    }
}

impl Target for ServerHandle {
    async fn send(&self, command: Cmd) -> Result<Value, Error> {
        Ok(self.command(command).await?)
    }
}

/// The reply to a command.
pub(super) async fn query<T: FromRedisValue>(
    target: &impl Target,
    command: Cmd,
) -> Result<T, Error> {
    Ok(T::from_redis_value(target.send(command).await?)?)
}

/// A command of these words.
pub(super) fn command(words: &[&str]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(word);
    }
    command
}
