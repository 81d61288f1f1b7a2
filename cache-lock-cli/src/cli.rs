//! The command line.

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, parser::ValueSource};

use crate::{
    command::{completions, doctor, exec, ls, man, release, show},
    server::Server,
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

impl Options {
    pub(crate) fn read() -> Result<Self, clap::Error> {
        let matches = Self::command().try_get_matches()?;
        let mut options = Self::from_arg_matches(&matches)?;

        let source = matches.value_source("namespace");
        options.server.names_namespace = source == Some(ValueSource::CommandLine);
        Ok(options)
    }
}

const EXAMPLES: &str = "\
Examples:
  export REDIS_URL=redis://redis.internal:6379
  cache-lock exec deploy -- ./deploy.sh

Exit codes:
  64   the command line is wrong
  69   the server cannot be reached, or refuses a request
  74   the output cannot be written
  `cache-lock exec --help` lists the exit codes of exec.";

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
        // Every value of its type is a valid exit code.
        let unbounded = test_support::unbounded_numbers(&Options::command());
        assert_eq!(unbounded, ["exec --conflict_exit_code"]);
    }
}
