//! The options that all commands have.

use clap::Args;

use crate::error::Error;

/// What all commands have in common.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Server {
    /// The server that stores the locks: redis://, rediss://, unix://, redis-sentinel:// or redis-cluster://
    #[arg(long, global = true, env = "REDIS_URL", hide_env_values = true, value_name = "URL")]
    pub(crate) redis: Option<String>,
    /// Prints JSON, including errors
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

impl Server {
    /// An empty variable is none: so a shell unsets one for a single command.
    pub(crate) fn url(&self) -> Result<&str, Error> {
        self.redis.as_deref().filter(|url| !url.is_empty()).ok_or(Error::NoServer)
    }
}
