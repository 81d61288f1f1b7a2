//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use example_support::{Servers, duration};
use serde::{Deserialize, Serialize};

use crate::harness::Error;

const EXIT_CODES: &str = "\
Exit codes:
  0    every mode kept its guarantees, even if some buyers were not served
  1    a mode broke a guarantee: a protected mode oversold or lost an order, or
       a mode with fencing did not refuse the write of --stall
  2    an argument is invalid, or a server cannot be used
  130  interrupted (143: terminated)";

const MONGODB: &str = if cfg!(feature = "mongodb") {
    "MongoDB server for items and orders"
} else {
    "MongoDB server for items and orders; needs the cargo feature `mongodb`"
};

/// A flash sale: many buyers at once, few units, and nothing may be sold twice.
///
/// With neither --redis nor --mongodb it runs inside this process alone.
#[derive(Debug, Clone, Parser)]
#[command(name = "seckill", version, after_help = EXIT_CODES)]
#[command(mut_arg("mongodb", |mongodb| mongodb.help(MONGODB)))]
pub struct Options {
    /// How a purchase is guarded.
    #[arg(long, value_enum, default_value_t = Selection::All)]
    pub mode: Selection,

    /// Units of each item.
    #[arg(long, default_value_t = 300, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(0..))]
    pub stock: u32,

    /// Buyers, who arrive at once unless --spread is given; each wants one unit.
    #[arg(long, default_value_t = 1000, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub buyers: u32,

    /// Items, among which the buyers are spread evenly.
    #[arg(long, default_value_t = 2, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub items: u32,

    /// Time between reading the stock and writing it; combined and fleet spend it once per group.
    #[arg(long, default_value = "1ms", value_parser = duration)]
    pub think: Duration,

    /// The buyers of each process arrive evenly over this time.
    #[arg(long, default_value = "0ms", value_parser = duration)]
    pub spread: Duration,

    /// One buyer freezes for longer than its lease, then writes. Applies to the modes that take a
    /// lock.
    #[arg(long)]
    pub stall: bool,

    /// Spreads the buyers over this many processes; more than one needs Redis and MongoDB.
    #[arg(long, default_value_t = 1, allow_negative_numbers = true, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub processes: u32,

    /// Also prints a histogram of the waits for each mode.
    #[arg(long, conflicts_with = "json")]
    pub histograms: bool,

    /// Draws the distribution of the waits into this SVG file.
    #[arg(long, value_name = "FILE.svg")]
    pub plot: Option<PathBuf>,

    /// Prints one JSON object instead of the report.
    #[arg(long)]
    pub json: bool,

    /// Leaves the run's MongoDB database in place.
    #[arg(long)]
    pub keep: bool,

    /// Its servers.
    #[command(flatten)]
    pub servers: Servers,

    /// Aborts the first worker process as soon as one of its purchases completes this step.
    #[arg(long, value_enum)]
    pub crash_after: Option<Step>,

    /// Runs as a worker process, which reads its job from standard input.
    #[arg(long, hide = true)]
    pub worker: bool,
}

impl Options {
    /// The modes in the order in which they run.
    #[must_use]
    pub fn modes(&self) -> Vec<Mode> {
        // With one process, `fleet` would only repeat `combined`.
        let adds_fleet = self.mode == Selection::All && self.processes > 1;
        self.mode.modes().iter().copied().chain(adds_fleet.then_some(Mode::Fleet)).collect()
    }

    /// Checks the constraints between arguments.
    ///
    /// # Errors
    /// [`Error::Usage`] with a sentence that says what to change.
    pub fn check(&self) -> Result<(), Error> {
        if self.processes > 1
            && let Some(missing) = self.servers.missing()
        {
            return Err(Error::Usage(format!(
                "--processes {} needs servers that the processes share: also give {missing}",
                self.processes
            )));
        }

        if self.stall && !self.modes().iter().any(|mode| mode.takes_lock()) {
            return Err(Error::Usage(
                "--stall needs a mode that takes a lock: --mode lock, fenced, combined, fleet or all"
                    .to_owned(),
            ));
        }

        if self.keep && self.servers.mongodb().is_none() {
            return Err(Error::Usage("--keep needs a database: also give --mongodb".to_owned()));
        }

        if self.stall && (self.stock == 0 || self.buyers <= self.items) {
            return Err(Error::Usage(
                "--stall needs a unit to sell and a second buyer of the first item: \
                 raise --stock or --buyers"
                    .to_owned(),
            ));
        }

        if self.crash_after.is_some() && self.processes == 1 {
            return Err(Error::Usage("--crash-after needs --processes 2 or more".to_owned()));
        }

        Ok(())
    }
}

/// How a purchase is guarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Reads, thinks and writes without protection.
    Naive,
    /// Reads, thinks and writes under the lock.
    Lock,
    /// Under the lock, and the database refuses writes of older holders.
    Fenced,
    /// A conditional update and then an insert, no lock.
    Atomic,
    /// As `Fenced`, with one critical section for all buyers that wait in a process.
    Combined,
    /// As `Combined`, with one critical section for the buyers that wait in all processes.
    Fleet,
}

impl Mode {
    /// The name on the command line and in the report.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Naive => "naive",
            Self::Lock => "lock",
            Self::Fenced => "fenced",
            Self::Atomic => "atomic",
            Self::Combined => "combined",
            Self::Fleet => "fleet",
        }
    }

    /// Whether a purchase takes the lock.
    #[must_use]
    pub fn takes_lock(self) -> bool {
        self == Self::Lock || self.is_fenced()
    }

    /// Whether the database refuses the writes of older holders.
    #[must_use]
    pub fn is_fenced(self) -> bool {
        matches!(self, Self::Fenced | Self::Combined | Self::Fleet)
    }
}

/// The modes to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Selection {
    /// Read, think, write; no lock.
    Naive,
    /// The same under the lock.
    Lock,
    /// Under the lock, every write carries the fencing token.
    Fenced,
    /// The database's own conditional update, no lock.
    Atomic,
    /// Fenced, and one critical section sells to all buyers that wait in a process.
    Combined,
    /// Fenced, and one critical section sells to the buyers that wait in all processes.
    Fleet,
    /// One after the other; fleet runs only with several processes.
    All,
}

impl Selection {
    /// The modes of a run in one process. See [`Options::modes`] for several processes.
    #[must_use]
    pub fn modes(self) -> &'static [Mode] {
        match self {
            Self::Naive => &[Mode::Naive],
            Self::Lock => &[Mode::Lock],
            Self::Fenced => &[Mode::Fenced],
            Self::Atomic => &[Mode::Atomic],
            Self::Combined => &[Mode::Combined],
            Self::Fleet => &[Mode::Fleet],
            Self::All => &[Mode::Naive, Mode::Lock, Mode::Fenced, Mode::Atomic, Mode::Combined],
        }
    }
}

/// The steps of a purchase after which a crash can be injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum Step {
    /// The fence is raised.
    Claim,
    /// The stock is written.
    ItemUpdate,
    /// The order is inserted.
    OrderInsert,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use test_support::unbounded_numbers;

    use super::Options;

    #[test]
    fn each_number_that_could_exhaust_memory_has_a_bound() {
        assert_eq!(unbounded_numbers(&Options::command()), ["seckill --stock"]);
    }
}
