//! The command line.

use std::time::Duration;

use clap::{Parser, Subcommand};
use example_support::{Servers, duration};

use crate::Error;
use crate::hostel::Step;

const EXIT_CODES: &str = "\
Exit codes:
  0    beds, students, payments and the provider's books agree
  1    they do not, or something could not be settled; the report names it
  2    an argument is invalid, or a server cannot be used
  130  interrupted (143: terminated)";

/// Students race for beds in rooms: pay, then reserve, or be refunded.
///
/// With neither --redis nor --mongodb it runs inside this process alone.
#[derive(Debug, Clone, Parser)]
#[command(name = "hostel", version, after_help = EXIT_CODES)]
pub struct Options {
    /// What to do; without it, students race.
    #[command(subcommand)]
    pub command: Option<Command>,

    /// Students, who all arrive at once.
    #[arg(long, default_value_t = 500, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    pub students: u32,

    /// Rooms. Each has a price of its own.
    #[arg(long, default_value_t = 20, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub rooms: u32,

    /// Beds in each room.
    #[arg(long, default_value_t = 8, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(0..=10_000))]
    pub capacity: u32,

    /// How much goes wrong, from 0 to 1: payments that fail or time out, students who are missing
    /// or vanish, calls that are dropped half way, students who call from two places at once.
    #[arg(long, default_value_t = 0.0, allow_negative_numbers = true, value_parser = parse_share)]
    pub chaos: f64,

    /// How long each call to the payment provider takes.
    #[arg(long, value_name = "TIME", default_value = "2ms", value_parser = duration)]
    pub payment_time: Duration,

    /// Seed for the students' choices and the faults. The order in which students arrive still
    /// varies.
    #[arg(long, default_value_t = 1, allow_negative_numbers = true)]
    pub seed: u64,

    /// Spreads the students over this many processes; more than one needs Redis and MongoDB.
    #[arg(long, default_value_t = 1, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub processes: u32,

    /// Kills one of the processes with SIGKILL at this interval, and starts a replacement. If a
    /// process finished no visit, its replacements may live twice as long as that process did, so
    /// that the run ends.
    #[arg(long, value_name = "TIME", value_parser = parse_pause)]
    pub kill_every: Option<Duration>,

    /// Consecutive runs, each with its own hostel and seed. Stops at the first run that fails the
    /// audit.
    #[arg(long, default_value_t = 1, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..))]
    pub runs: u32,

    /// Prints one JSON object for each run instead of the report.
    #[arg(long, global = true)]
    pub json: bool,

    /// Uses this MongoDB database and leaves it in place. What an earlier run left in it is
    /// recovered first. Without it each run has a database of its own, which is dropped in the end.
    #[arg(long, value_name = "NAME", global = true, value_parser = parse_name)]
    pub database: Option<String>,

    /// Its servers.
    #[command(flatten)]
    pub servers: Servers,

    /// Aborts the first process as soon as one of its calls completes this step.
    #[arg(long, value_enum, hide = true)]
    pub crash_after: Option<Step>,

    /// Runs as a worker process, which reads its job from standard input.
    #[arg(long, hide = true)]
    pub worker: bool,
}

/// The subcommands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
pub enum Command {
    /// Settles what a crash left in --database. Other processes may use it meanwhile.
    Recover,
    /// Audits --database. No other process may use it meanwhile.
    Check,
}

impl Command {
    fn name(self) -> &'static str {
        match self {
            Self::Recover => "recover",
            Self::Check => "check",
        }
    }
}

impl Options {
    /// Checks the constraints between arguments.
    ///
    /// # Errors
    /// [`Error::Usage`] with a sentence that says what to change.
    pub fn check(&self) -> Result<(), Error> {
        let usage = |text: String| Err(Error::Usage(text));

        if let Some(missing) = self.servers.missing() {
            if self.command == Some(Command::Recover) {
                return usage(format!(
                    "recover needs the servers of the crashed run: also give {missing}"
                ));
            }
            if self.processes > 1 {
                return usage(format!(
                    "--processes {} needs servers that the processes share: also give {missing}",
                    self.processes
                ));
            }
        }

        if let (Some(command), None) = (self.command, &self.database) {
            let name = command.name();
            return usage(format!(
                "{name} needs the name of the hostel's database: also give --database"
            ));
        }
        if self.database.is_some() && self.servers.mongodb().is_none() {
            return usage("--database needs a server: also give --mongodb".to_owned());
        }
        if self.database.is_some() && self.runs > 1 {
            return usage("--runs creates a database for each run: omit --database".to_owned());
        }

        if self.kill_every.is_some() && self.processes == 1 {
            return usage("--kill-every needs --processes 2 or more".to_owned());
        }
        if self.crash_after.is_some() && self.processes == 1 {
            return usage("--crash-after needs --processes 2 or more".to_owned());
        }

        Ok(())
    }
}

fn parse_share(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("expected a number from 0 to 1, such as 0.2".to_owned()),
    }
}

/// Accepts a conservative set of database names that are valid on every server.
fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if (1..=60).contains(&text.len()) && text.chars().all(is_plain) {
        Ok(text.to_owned())
    } else {
        Err("expected 1 to 60 letters, digits, `_` or `-`".to_owned())
    }
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("the interval must be greater than zero".to_owned()),
        pause => Ok(pause),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use test_support::unbounded_numbers;

    use super::*;

    #[test]
    fn each_number_that_could_exhaust_memory_has_a_bound() {
        assert_eq!(unbounded_numbers(&Options::command()), ["hostel --seed", "hostel --runs"]);
    }

    #[test]
    fn the_kill_interval_has_a_minimum() {
        assert_eq!(parse_pause("1s"), Ok(Duration::from_secs(1)));
        assert!(parse_pause("0s").is_err());
    }

    #[test]
    fn a_share_is_between_zero_and_one() {
        for (text, share) in [("0", 0.0), ("0.2", 0.2), ("1", 1.0)] {
            assert_eq!(parse_share(text), Ok(share));
        }
        for wrong in ["", "-0.1", "1.1", "20%", "NaN", "inf"] {
            assert!(parse_share(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn names_are_plain() {
        assert_eq!(parse_name("hostel_1-a"), Ok("hostel_1-a".to_owned()));
        for wrong in ["", "a.b", "a b", "$a", "ä", &"a".repeat(61)] {
            assert!(parse_name(wrong).is_err(), "{wrong:?}");
        }
    }
}
