//! The command line.

use std::path::{Path, PathBuf};

use clap::{Parser, ValueEnum};

/// Compares cache-lock with baselines of raw Redis commands and with the other lock crates for
/// Redis.
///
/// It starts its own Redis servers, runs every implementation on every workload for several rounds,
/// and writes docs/benchmarks.md with its charts and the figures in README.md. Three rounds take
/// about an hour on two cores, and need an otherwise idle machine.
#[derive(Debug, Parser)]
#[command(name = "lock-bench", bin_name = "lock-bench", version)]
pub(crate) struct Options {
    /// Finishes in a few minutes: uses fewer rounds, sizes and settings, and writes no docs
    /// without --docs
    #[arg(long)]
    pub(crate) quick: bool,
    /// Runs this workload only; may be given several times
    #[arg(long, value_name = "WORKLOAD")]
    pub(crate) only: Vec<Workload>,
    /// Times the features that no workload has, each beside hand-written code, and writes
    /// benchmarks/features.md. It takes about ten minutes
    #[arg(long, conflicts_with_all = ["only", "implementation", "json"])]
    pub(crate) each_feature: bool,
    /// With --each-feature, times only the cases whose name contains this text, and writes no docs
    /// without --docs
    #[arg(long, value_name = "TEXT", requires = "each_feature")]
    pub(crate) case: Option<String>,
    /// Runs only the implementations whose name and settings contain this text, such as "rslock" or
    /// "retry 5 ms"; may be given several times. The first implementation of each workload always
    /// runs, for comparison
    #[arg(long, value_name = "TEXT")]
    pub(crate) implementation: Vec<String>,
    /// The number of rounds. Every implementation runs once in each, except that hand-off cases
    /// without a target run in at most 7. Workloads with free locks run twice as many and one more,
    /// and without --quick at least 15 [default: 7, for hand-off 49, for sale 5, with --quick 2
    /// or fewer]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(crate) rounds: Option<u32>,
    /// Writes the results as an array of JSON objects, one for each row of the tables
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Writes benchmarks.md, the tables and the charts into this directory, or with --only sale
    /// just the sale's page and chart. It also updates the figures in a README.md beside the
    /// directory [default: docs/ of the repository, if the run is complete]
    #[arg(long, value_name = "DIR")]
    pub(crate) docs: Option<PathBuf>,
}

/// A workload to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Workload {
    /// One caller acquires and releases, alone
    Uncontended,
    /// 1000 callers of one process at once, on two keys
    Seckill,
    /// Two processes take turns
    HandOff,
    /// Four processes with 250 callers each at once, on one key
    Processes,
    /// 512 callers of 1 to 64 processes at once, on one key
    Scaling,
    /// One caller, on servers with 0 to a million unrelated keys
    IdleKeys,
    /// One process holds 100,000 locks for a minute
    Leases,
    /// A foreign program holds the lock, and does not notify waiters of the release
    ForeignHolder,
    /// 1 to 200,000 callers at once, each on a key of its own
    Burst,
    /// Callers that come back to the same keys, alone and beside another process
    OwnKeys,
    /// One caller acquires eight locks at once, alone
    Sets,
    /// uncontended, seckill, hand-off and burst on a Redis Cluster of three primaries
    Cluster,
    /// Readers, a writer among them, and permits
    Shared,
    /// uncontended and processes on a quorum of three servers, compared with rslock
    Quorum,
    /// A busy process and five quiet ones on one key, with and without `fair`
    Fair,
    /// One key gets twice the calls that it can serve, from clients that give up
    Overload,
    /// Buyers of one item on MongoDB in 1 to 64 processes, with and without `combine` and `fleet`;
    /// needs mongod
    Sale,
}

impl Workload {
    pub(crate) const ALL: [Self; 17] = [
        Self::Uncontended,
        Self::Seckill,
        Self::HandOff,
        Self::Processes,
        Self::Scaling,
        Self::IdleKeys,
        Self::Leases,
        Self::ForeignHolder,
        Self::Burst,
        Self::OwnKeys,
        Self::Sets,
        Self::Cluster,
        Self::Shared,
        Self::Quorum,
        Self::Fair,
        Self::Overload,
        Self::Sale,
    ];

    /// The workload's name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Uncontended => "uncontended",
            Self::Seckill => "seckill",
            Self::HandOff => "hand-off",
            Self::Processes => "processes",
            Self::Scaling => "scaling",
            Self::IdleKeys => "idle-keys",
            Self::Leases => "leases",
            Self::ForeignHolder => "foreign-holder",
            Self::Burst => "burst",
            Self::OwnKeys => "own-keys",
            Self::Sets => "sets",
            Self::Cluster => "cluster",
            Self::Shared => "shared",
            Self::Quorum => "quorum",
            Self::Fair => "fair",
            Self::Overload => "overload",
            Self::Sale => "sale",
        }
    }
}

/// The default number of rounds.
pub(crate) const ROUNDS: u32 = 7;
const LEAST_FREE_LOCK_ROUNDS: u32 = 15;

impl Options {
    pub(crate) fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 2 } else { ROUNDS })
    }

    /// A free lock takes little more than its round trips, whose time varies between rounds by more
    /// than the implementations differ. So the median needs many short rounds.
    pub(crate) fn free_lock_rounds(&self) -> u32 {
        let rounds = self.rounds() * 2 + 1;
        if self.quick { rounds } else { rounds.max(LEAST_FREE_LOCK_ROUNDS) }
    }

    pub(crate) fn runs(&self, workload: Workload) -> bool {
        self.only.is_empty() || self.only.contains(&workload)
    }

    /// The report's directory. Only a complete run has a default, so that a partial run does not
    /// overwrite the published report by accident.
    pub(crate) fn docs(&self) -> Option<PathBuf> {
        let complete = !self.quick
            && self.only.is_empty()
            && self.implementation.is_empty()
            && self.case.is_none();
        let own = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
        self.docs.clone().or_else(|| complete.then(own))
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, ValueEnum};
    use test_support::unbounded_numbers;

    use super::{Options, Workload};

    #[test]
    fn each_number_has_its_bounds() {
        assert_eq!(unbounded_numbers(&Options::command()), Vec::<String>::new());
    }

    #[test]
    fn the_command_line_is_consistent() {
        Options::command().debug_assert();
        for workload in Workload::ALL {
            let value = workload.to_possible_value();
            assert_eq!(value.expect("none is hidden").get_name(), workload.name());
        }
    }
}
