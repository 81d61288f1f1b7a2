//! The headline comparisons, each with its target.

use super::format::{Table, digits, time};
use crate::{
    cli::Workload,
    implementation::{Clustered, Kind, Peer, RETRY, Tuning, Voter},
    run::{Measured, Results, Sample, median},
    workload::Case,
};

/// Compares the time of cache-lock with the time of another lock under the same conditions.
struct Target {
    /// In microseconds.
    measure: fn(&Sample) -> f64,
    what: &'static str,
    workload: Workload,
    /// The conditions, as in [`Case::variant`].
    variant: &'static str,
    ours: Kind,
    /// The fastest of these counts.
    other: &'static [Kind],
    /// The highest ratio that meets the target.
    limit: f64,
}

const TIME: fn(&Sample) -> f64 = |sample| sample.figure_us;
const SERVER_CPU: fn(&Sample) -> f64 = Sample::server_cpu_us_per_acquisition;

const FENCED: Kind = Kind::CacheLock { background: false };
const BACKGROUND: Kind = Kind::CacheLock { background: true };
const ON_CLUSTER: Kind = Kind::OnCluster(Clustered::CacheLock);

const RAW: &[Kind] = &[Kind::Raw { retry_ms: RETRY }];
const FASTER_RAW: &[Kind] = &[Kind::Raw { retry_ms: RETRY }, Kind::RawNagle];
const RSLOCK: &[Kind] =
    &[Kind::Peer(Peer::Rslock, Tuning::Retry(RETRY)), Kind::Peer(Peer::Rslock, Tuning::Defaults)];
const RSLOCK_ON_QUORUM: &[Kind] = &[Kind::OnQuorum(Voter::Rslock)];
/// Stands for all settings of all other crates.
const ANY_PEER: &[Kind] = &[];

#[rustfmt::skip]
const TARGETS: [Target; 47] = {
    use {Kind::*, Workload::*};
    [
        Target { measure: TIME, what: "1,000 callers on two keys", workload: Seckill, variant: "", ours: FENCED, other: ANY_PEER, limit: 0.05 },
        Target { measure: TIME, what: "4 processes with 250 callers each on one key", workload: Processes, variant: "", ours: FENCED, other: ANY_PEER, limit: 0.1 },
        Target { measure: TIME, what: "hand-off to another process", workload: HandOff, variant: "", ours: FENCED, other: &[DirectGrant { raise: true }], limit: 1.3 },
        Target { measure: TIME, what: "one caller, free lock", workload: Uncontended, variant: "multi_thread", ours: FENCED, other: &[RawFenced], limit: 1.1 },
        Target { measure: TIME, what: "one caller, free lock, unfenced", workload: Uncontended, variant: "multi_thread", ours: Unfenced, other: RAW, limit: 1.05 },
        Target { measure: TIME, what: "one caller, replies delayed by 0.5 ms, unfenced", workload: Burst, variant: "1 caller, 200 times, over 0.25 ms each way", ours: Unfenced, other: FASTER_RAW, limit: 1.06 },
        Target { measure: TIME, what: "the same, against rslock", workload: Burst, variant: "1 caller, 200 times, over 0.25 ms each way", ours: Unfenced, other: RSLOCK, limit: 1.06 },
        Target { measure: TIME, what: "the same, fenced", workload: Burst, variant: "1 caller, 200 times, over 0.25 ms each way", ours: FENCED, other: FASTER_RAW, limit: 1.18 },
        Target { measure: TIME, what: "the same, fenced, background release", workload: Burst, variant: "1 caller, 200 times, over 0.25 ms each way", ours: BACKGROUND, other: FASTER_RAW, limit: 1.0 },
        Target { measure: TIME, what: "one caller, retained lock", workload: OwnKeys, variant: "one process", ours: Retained, other: RAW, limit: 0.03 },
        Target { measure: TIME, what: "one caller, eight locks at once", workload: Sets, variant: "", ours: Set, other: &[RawSet], limit: 1.2 },
        Target { measure: TIME, what: "8 callers on separate keys, 1,000 locks each, unfenced", workload: Burst, variant: "8 callers, 1000 times", ours: Unfenced, other: FASTER_RAW, limit: 1.11 },
        Target { measure: TIME, what: "the same, against rslock", workload: Burst, variant: "8 callers, 1000 times", ours: Unfenced, other: RSLOCK, limit: 1.11 },
        Target { measure: TIME, what: "8 callers, replies delayed by 0.5 ms, unfenced", workload: Burst, variant: "8 callers, 200 times, over 0.25 ms each way", ours: Unfenced, other: FASTER_RAW, limit: 1.06 },
        Target { measure: TIME, what: "the same, against rslock", workload: Burst, variant: "8 callers, 200 times, over 0.25 ms each way", ours: Unfenced, other: RSLOCK, limit: 1.06 },
        Target { measure: TIME, what: "the same, fenced", workload: Burst, variant: "8 callers, 200 times, over 0.25 ms each way", ours: FENCED, other: FASTER_RAW, limit: 1.18 },
        Target { measure: TIME, what: "the same, fenced, background release", workload: Burst, variant: "8 callers, 200 times, over 0.25 ms each way", ours: BACKGROUND, other: FASTER_RAW, limit: 1.0 },
        Target { measure: TIME, what: "64 callers on separate keys, 250 locks each, unfenced", workload: Burst, variant: "64 callers, 250 times", ours: Unfenced, other: FASTER_RAW, limit: 0.83 },
        Target { measure: TIME, what: "the same, against rslock", workload: Burst, variant: "64 callers, 250 times", ours: Unfenced, other: RSLOCK, limit: 0.83 },
        Target { measure: SERVER_CPU, what: "the same, server CPU per lock", workload: Burst, variant: "64 callers, 250 times", ours: Unfenced, other: FASTER_RAW, limit: 1.0 },
        Target { measure: TIME, what: "the same, fenced", workload: Burst, variant: "64 callers, 250 times", ours: FENCED, other: FASTER_RAW, limit: 1.11 },
        Target { measure: TIME, what: "64 callers, replies delayed by 0.5 ms, unfenced", workload: Burst, variant: "64 callers, 150 times, over 0.25 ms each way", ours: Unfenced, other: FASTER_RAW, limit: 1.06 },
        Target { measure: TIME, what: "the same, against rslock", workload: Burst, variant: "64 callers, 150 times, over 0.25 ms each way", ours: Unfenced, other: RSLOCK, limit: 1.06 },
        Target { measure: TIME, what: "the same, fenced", workload: Burst, variant: "64 callers, 150 times, over 0.25 ms each way", ours: FENCED, other: FASTER_RAW, limit: 1.18 },
        Target { measure: TIME, what: "the same, fenced, background release", workload: Burst, variant: "64 callers, 150 times, over 0.25 ms each way", ours: BACKGROUND, other: FASTER_RAW, limit: 1.0 },
        Target { measure: TIME, what: "256 callers on separate keys, 80 locks each, unfenced", workload: Burst, variant: "256 callers, 80 times", ours: Unfenced, other: FASTER_RAW, limit: 0.83 },
        Target { measure: TIME, what: "the same, against rslock", workload: Burst, variant: "256 callers, 80 times", ours: Unfenced, other: RSLOCK, limit: 0.83 },
        Target { measure: SERVER_CPU, what: "the same, server CPU per lock", workload: Burst, variant: "256 callers, 80 times", ours: Unfenced, other: FASTER_RAW, limit: 1.0 },
        Target { measure: TIME, what: "the same, fenced", workload: Burst, variant: "256 callers, 80 times", ours: FENCED, other: FASTER_RAW, limit: 1.11 },
        Target { measure: SERVER_CPU, what: "the same, fenced, server CPU per lock", workload: Burst, variant: "256 callers, 80 times", ours: FENCED, other: FASTER_RAW, limit: 1.2 },
        Target { measure: TIME, what: "2,048 callers on separate keys, 10 locks each", workload: Burst, variant: "2048 callers, 10 times", ours: FENCED, other: FASTER_RAW, limit: 1.0 },
        Target { measure: TIME, what: "50,000 callers at once on separate keys", workload: Burst, variant: "50000 callers, once", ours: FENCED, other: FASTER_RAW, limit: 1.2 },
        Target { measure: TIME, what: "20,000 callers at once, 50 ms each way to Redis, on a new connection", workload: Burst, variant: "20000 callers, once, over 50 ms each way", ours: FENCED, other: FASTER_RAW, limit: 2.0 },
        Target { measure: TIME, what: "the same, in a second burst", workload: Burst, variant: "20000 callers, a second burst, over 50 ms each way", ours: FENCED, other: FASTER_RAW, limit: 2.0 },
        Target { measure: TIME, what: "one caller on a cluster", workload: Cluster, variant: "one caller", ours: ON_CLUSTER, other: &[FENCED], limit: 1.05 },
        Target { measure: TIME, what: "1,000 callers on two keys of a cluster", workload: Cluster, variant: "seckill", ours: ON_CLUSTER, other: &[FENCED], limit: 1.3 },
        Target { measure: TIME, what: "hand-off on a cluster", workload: Cluster, variant: "hand-off", ours: ON_CLUSTER, other: &[FENCED], limit: 1.3 },
        Target { measure: TIME, what: "256 callers on a cluster, unfenced", workload: Cluster, variant: "256 callers", ours: OnCluster(Clustered::Unfenced), other: &[OnCluster(Clustered::Raw)], limit: 1.43 },
        Target { measure: TIME, what: "1,000 overlapping readers", workload: Shared, variant: "1000 readers", ours: FENCED, other: ANY_PEER, limit: 0.1 },
        Target { measure: TIME, what: "8 permits among 4 processes", workload: Shared, variant: "8 permits", ours: FENCED, other: &[LocalSemaphore], limit: 1.18 },
        Target { measure: TIME, what: "the same with sections of 1 ms", workload: Shared, variant: "8 permits, 1 ms", ours: FENCED, other: &[LocalSemaphore], limit: 1.18 },
        Target { measure: TIME, what: "one caller on a quorum of three, unfenced", workload: Quorum, variant: "one caller", ours: OnQuorum(Voter::Unfenced), other: RSLOCK_ON_QUORUM, limit: 1.2 },
        Target { measure: TIME, what: "the same, fenced", workload: Quorum, variant: "one caller", ours: OnQuorum(Voter::Fenced), other: RSLOCK_ON_QUORUM, limit: 2.0 },
        Target { measure: TIME, what: "the same, with one server stopped", workload: Quorum, variant: "one caller", ours: OnQuorum(Voter::BesideStopped), other: &[OnQuorum(Voter::Fenced)], limit: 1.5 },
        Target { measure: TIME, what: "4 processes with 250 callers each on a quorum", workload: Quorum, variant: "4 processes", ours: OnQuorum(Voter::Fenced), other: RSLOCK_ON_QUORUM, limit: 0.1 },
        // 1.25 times the time per section is 0.8 of the throughput.
        Target { measure: TIME, what: "fair lock among 6 processes, per section of 20 ms", workload: Fair, variant: "sections of 20 ms", ours: FairLock, other: &[FENCED], limit: 1.25 },
        Target { measure: TIME, what: "the same, per empty section", workload: Fair, variant: "empty sections", ours: FairLock, other: &[FENCED], limit: 1.25 },
    ]
};

/// One line for each target that this run has measured, under a header. `None` if there is none.
pub(super) fn table(results: &[Results<'_>]) -> Option<Table> {
    let heads = ["case", "compared with", "cache-lock", "other", "ratio", "rounds", "target"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    table.extend(TARGETS.iter().filter_map(|target| target.line(results)));
    (table.len() > 1).then_some(table)
}

/// What a line of [`table`] is compared with, and both times.
pub(super) fn times(results: &[Results<'_>], what: &str) -> Option<(&'static str, Comparison)> {
    let target = TARGETS.iter().find(|target| target.what == what)?;
    let (_, other, comparison) = target.compare(results)?;

    let kind = other.case.kind;
    Some((if kind.is_peer() { kind.name() } else { "raw commands" }, comparison))
}

/// Whether a full run has a line of [`table`] with this first cell.
#[cfg(test)]
pub(super) fn exists(what: &str) -> bool {
    TARGETS.iter().any(|target| target.what == what)
}

/// Drops the target column, which is meant for maintainers and not for users.
pub(super) fn published(mut table: Table) -> Table {
    table.iter_mut().for_each(|line| drop(line.pop()));
    table
}

impl Target {
    /// Our case, the other one, and the comparison of their times.
    fn compare<'a>(
        &self,
        results: &'a [Results<'_>],
    ) -> Option<(&'a Measured, &'a Measured, Comparison)> {
        let results = results.iter().find(|results| results.plan.workload == self.workload)?;
        let ours = results.find(self.ours, self.variant)?;
        let other = self.fastest_other(results)?;

        let times = |case: &Measured| case.samples.iter().map(self.measure).collect::<Vec<_>>();
        Some((ours, other, Comparison::new(&times(ours), &times(other))?))
    }

    fn line(&self, results: &[Results<'_>]) -> Option<Vec<String>> {
        let (ours, other, comparison) = self.compare(results)?;

        let has_errors = ours.samples.iter().any(|sample| sample.errors > 0);
        let verdict =
            if comparison.ratio() <= self.limit && !has_errors { "met" } else { "missed" };
        let name = match other.case.kind {
            peer if peer.is_peer() => format!("{}, {}", peer.name(), peer.settings()),
            baseline => baseline.name().to_owned(),
        };
        Some(vec![
            self.what.to_owned(),
            name,
            time(comparison.numerator),
            time(comparison.denominator),
            digits(comparison.ratio()),
            comparison.range(),
            format!("{}, {verdict}", digits(self.limit)),
        ])
    }

    /// A case with errors does not count.
    fn fastest_other<'a>(&self, results: &'a Results<'_>) -> Option<&'a Measured> {
        let is_compared = |case: &Case| match self.other {
            ANY_PEER => case.kind.is_peer(),
            kinds => kinds.contains(&case.kind) && case.variant == self.variant,
        };
        let time = |measured: &Measured| median(&Vec::from_iter(measured.samples.iter().map(TIME)));

        results
            .cases
            .iter()
            .filter(|measured| is_compared(&measured.case))
            .filter(|measured| measured.samples.iter().all(|sample| sample.errors == 0))
            .min_by(|left, right| time(left).total_cmp(&time(right)))
    }
}

/// The figures of two cases, each the median of its rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Comparison {
    pub(super) numerator: f64,
    pub(super) denominator: f64,
    /// The lowest and the highest ratio within a round.
    range: [f64; 2],
}

impl Comparison {
    /// Takes one figure for each round. Returns `None` if no round has succeeded for both cases.
    pub(super) fn new(numerators: &[f64], denominators: &[f64]) -> Option<Self> {
        let ratios = || {
            let rounds = numerators.iter().zip(denominators);
            rounds
                .map(|(numerator, denominator)| numerator / denominator)
                .filter(|ratio| !ratio.is_nan())
        };
        let range = [ratios().reduce(f64::min)?, ratios().reduce(f64::max)?];
        Some(Self { numerator: median(numerators), denominator: median(denominators), range })
    }

    pub(super) fn ratio(self) -> f64 {
        self.numerator / self.denominator
    }

    pub(super) fn range(self) -> String {
        format!("{} to {}", digits(self.range[0]), digits(self.range[1]))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser as _;

    use super::*;
    use crate::{cli::Options, workload};

    #[test]
    fn comparison_divides_the_medians() {
        // The round with the median ratio has the figures 5 and 5.
        let comparison = Comparison::new(&[9.0, 5.0, f64::NAN, 1.0], &[3.0, 5.0, 1.0, 2.0]);
        let expected = Comparison { numerator: 5.0, denominator: 2.5, range: [0.5, 3.0] };
        assert_eq!(comparison, Some(expected));
        assert_eq!(expected.ratio(), 2.0);
        assert_eq!(Comparison::new(&[f64::NAN], &[1.0]), None);
    }

    #[test]
    fn full_run_measures_every_target() {
        let plans = workload::plan(&Options::parse_from(["lock-bench"]), Path::new(""));
        for target in TARGETS {
            let plan = plans.iter().find(|plan| plan.workload == target.workload);
            let cases = &plan.expect("every workload is planned").cases;
            for kind in [target.ours].into_iter().chain(target.other.iter().copied()) {
                let is_planned =
                    cases.iter().any(|case| case.kind == kind && case.variant == target.variant);
                assert!(is_planned, "{}: {kind:?}", target.what);
            }
        }
    }

    #[test]
    fn free_locks_get_fifteen_rounds_even_in_a_short_run() {
        use Workload::{Burst, Cluster, OwnKeys, Quorum, Sets, Uncontended};

        let options = Options::parse_from(["lock-bench", "--rounds", "3"]);
        for plan in workload::plan(&options, Path::new("")) {
            if matches!(plan.workload, Uncontended | Burst | OwnKeys | Sets | Cluster | Quorum) {
                assert_eq!(plan.rounds, 15, "{:?}", plan.workload);
            }
        }
    }
}
