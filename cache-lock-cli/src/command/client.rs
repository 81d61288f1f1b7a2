//! Commands to the server that keeps the locks.

use std::time::Duration;

use cache_lock::LockManager;
use redis::{Cmd, FromRedisValue};

use crate::{error::Error, server::Server};

/// A script may read the records of hundreds of locks, on a server that has other work.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Connects to the server of the command line.
pub(super) async fn connect(server: &Server) -> Result<LockManager, Error> {
    let locks = LockManager::builder().attempt_timeout(ANSWER_WITHIN).client_name("cache-lock");
    Ok(locks.connect(server.url()?).await?)
}

/// The answer to a command.
pub(super) async fn ask<T: FromRedisValue>(locks: &LockManager, command: Cmd) -> Result<T, Error> {
    // A manager that `connect` has made is on a server.
    let answer = locks.command(command).await.ok_or(Error::NoServer)??;
    Ok(T::from_redis_value(answer)?)
}

/// A command of these words.
pub(super) fn command(words: &[&str]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(word);
    }
    command
}
