//! The command line.

use clap::{Args, Parser, Subcommand};

use crate::{
    command::{completions, doctor, exec, ls, man, release, show},
    error::Error,
};

/// Runs commands under a distributed lock, and inspects and checks locks on Redis.
#[derive(Debug, Parser)]
#[command(name = "cache-lock", version, after_help = EXAMPLES)]
pub(crate) struct Options {
    #[command(flatten)]
    pub(crate) server: Server,
    #[command(subcommand)]
    pub(crate) command: Command,
}

const EXAMPLES: &str = "\
Examples:
  export REDIS_URL=redis://redis.internal:6379
  cache-lock exec deploy -- ./deploy.sh

Exit codes:
  64   the command line is wrong
  69   the server cannot be reached, or refuses a request
  `cache-lock exec --help` lists the exit codes of exec.";

/// What all commands have in common.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Server {
    /// The server that stores the locks: redis://, rediss://, unix:// or redis-sentinel://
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

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Exec(exec::Options),
    Ls(ls::Options),
    Show(show::Options),
    Doctor(doctor::Options),
    Release(release::Options),
    Completions(completions::Options),
    Man(man::Options),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Options;

    #[test]
    fn every_number_has_its_bounds() {
        Options::command().debug_assert();
        // An exit code is any number of its type.
        let unbounded = test_support::unbounded_numbers(&Options::command());
        assert_eq!(unbounded, ["exec --conflict_exit_code"]);
    }
}
