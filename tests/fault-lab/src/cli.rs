//! The command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::{schedule::Kind, store::STORES, wire};

/// Runs locks under faults and checks the recorded history. Exits with 1 if a rule was broken.
#[derive(Debug, Parser)]
#[command(name = "fault-lab")]
pub(crate) struct Options {
    /// How long the run takes on each store.
    #[arg(long, default_value_t = 1.0, value_parser = minutes)]
    pub(crate) minutes: f64,
    /// The seed of the schedule; drawn and printed unless given.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=SEEDS))]
    pub(crate) seed: Option<u64>,
    /// The stores; all unless given.
    #[arg(long, value_delimiter = ',', value_parser = names())]
    pub(crate) stores: Vec<String>,
    /// Worker processes that lock with the library.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub(crate) processes: u16,
    /// Every second process is a worker of this commit, built from the git history. It must be
    /// the last release or a later commit.
    #[arg(long, value_name = "COMMIT")]
    pub(crate) beside: Option<String>,
    /// Callers of each process.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) callers: u16,
    /// Processes that lock with `SET NX PX`, if the store supports them.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(0..=16))]
    pub(crate) foreigners: u16,
    /// The number of keys besides the few contended ones; unless given, 10 to 100,000, drawn from
    /// the seed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) keys: Option<u32>,
    /// The kinds of sections, in equal shares of the calls; a mix of all unless given.
    #[arg(long, value_delimiter = ',', value_enum)]
    pub(crate) sections: Vec<wire::Kind>,
    /// The kinds of faults; all that the store has unless given.
    #[arg(long, value_delimiter = ',', value_enum)]
    pub(crate) faults: Vec<Kind>,
    /// The mean time between two faults, in milliseconds.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(10..=60_000))]
    pub(crate) pause: u64,
    /// The round trip to one server or a quorum, in milliseconds; unless given, 0, 2 or 20, drawn
    /// from the seed.
    #[arg(long, value_parser = clap::value_parser!(u64).range(0..=40))]
    pub(crate) round_trip: Option<u64>,
    /// If a rule is broken, looks for the shortest schedule that still breaks it.
    #[arg(long)]
    pub(crate) shrink: bool,
    /// Runs a schedule that was written by an earlier run.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seed", "stores", "minutes", "beside"])]
    pub(crate) schedule: Option<PathBuf>,
    /// Where the timelines and schedules are written.
    #[arg(long, value_name = "DIRECTORY", default_value = "target/fault-lab")]
    pub(crate) output: PathBuf,
    /// Writes a JSON report to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Adds a line to this file for each rule of each run: its status, its name and the store.
    #[arg(long, value_name = "FILE")]
    pub(crate) append_rules: Option<PathBuf>,
    #[command(subcommand)]
    pub(crate) role: Option<Role>,
}

/// The upper bound of seeds, which keeps them easy to read and to type.
pub(crate) const SEEDS: u64 = 999_999_999;

/// The role of a child process that the lab has started.
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    #[command(hide = true)]
    Worker { assignment: String },
    #[command(hide = true)]
    Foreign { assignment: String },
    #[command(hide = true)]
    Spinner,
}

fn names() -> Vec<&'static str> {
    STORES.iter().map(|store| store.name).collect()
}

fn minutes(text: &str) -> Result<f64, String> {
    let minutes: f64 = text.parse().map_err(|_| "not a number".to_owned())?;
    if (0.15..=1_440.0).contains(&minutes) {
        Ok(minutes)
    } else {
        Err("from 0.15 to 1440".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::Options;

    #[test]
    fn every_number_has_its_bounds() {
        Options::command().debug_assert();
        assert_eq!(test_support::unbounded_numbers(&Options::command()), [""; 0]);
    }
}
