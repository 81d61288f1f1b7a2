//! The page `docs/benchmarks/sale.md`, which can be regenerated without the other pages.

use std::{
    io,
    process::{Command, Stdio},
};

use super::{
    Row,
    format::{Table, digits, markdown, rate, time},
    machine,
    row::errors,
    targets::{Comparison, published},
};
use crate::{
    implementation::{
        Kind,
        Strategy::{
            self, Combined, Fleet, LockFree, LockFreeGrouped, LockFreeTransaction, Locked,
            Transaction, TwoWrites,
        },
    },
    run::{Measured, Results, Sample, median},
    workload::sale::{
        BY_BUYERS, BY_PROCESSES, FOUR, LONE, RUNTIMES, SIXTEEN, SIXTY_FOUR, Setup, THREE_MEMBERS,
    },
};

const INTRODUCTION: &str = "\
# A sale of one item on MongoDB

This page times the bodies of our examples, beside sales without a lock that have the same rule and durability. [`combine`](../combine.md)
runs a body once for all buyers that wait in a process, and `fleet` once for the buyers of all processes.
`cargo run --release -p lock-bench -- --only sale --docs docs` generates this page in about 15 minutes. It needs `mongod`, which
`scripts/set-up.sh` installs.
";

const STRATEGIES: &str = "\
| strategy | a purchase |
|---|---|
| *under the lock* | runs [`checkout.rs`](../../examples/checkout.rs): one unit for each buyer, at a price that depends on the stock, with the order in the item. |
| *fleet* | runs [`hot_checkout.rs`](../../examples/hot_checkout.rs), which makes the same two fenced requests for a group. |
| *combined* | runs that body without `fleet`. |
| *lock-free* | has the same rule in one conditional update. Each process sends one at a time, or a lone process four, since they conflict with each other. |
| *lock-free, grouped* | goes through a channel to one task in its process, which sends one such update for all waiting buyers. If that misses, as for the last units, it sends a pipeline update. |
| *combined, fenced transaction* | runs [`group_sale.rs`](../../examples/group_sale.rs), which keeps the orders in a collection. |
| *lock-free transaction* | runs that transaction in one task of each process, and repeats it after a write conflict. |
| *two unsafe writes* | takes the units of a process's waiting buyers with one update, and then inserts their orders. **A crash in between loses those units**, and a retry buys a second one. |
";

const RATIOS: &str = "\
A *ratio* divides two medians, and a ratio above 1 means that the first strategy is faster. It compares the purchases a second.
*Rounds* is the range of the ratio within single rounds. The disk and the shared cores set the
absolute figures, so compare only within one run.
";

const PROCESSES: &str = "\
1,024 buyers are spread evenly over the processes. They arrive together, and each buys once.
";

const DEPLOYMENTS: &str = "\
The buyers are the same as above. In the first setup, each process has one manager and 16 single-threaded runtimes, like a server
in actix-web. The lock-free update still has one task in each process. In the second, MongoDB has three members on the same cores.
";

const BUYERS: &str = "\
A group needs buyers that wait at the same time. Here an item has 256 buyers, of whom only so many wait at a time. They are spread
over four processes, and a lone buyer has one process.
";

const SIMULATED: &str = "\
## A thousand processes

These rows come from the real library and a real Redis on [simulated time](../internals/simulation.md), without MongoDB. **They
ignore CPU time**, so they show only what the protocol costs. `cargo run --release -p simulation -- --sale` prints them.
";

const METHOD: &str = "\
## Method

- Every case runs once in each round, in rotating order, in fresh processes that have already connected. Afterwards, the stock,
  the orders and their prices must match the confirmed purchases.
- A run sells one item after another, each with one unit for each buyer. An item's time lasts from its first call to its last result.
- The attributes allow longer and more waits than those of the examples, so that no buyer is refused.
- *Rounds* in a table of results is the range of the
  purchases a second, and *p50* and *p99* are the times of whole purchases.
- *Group* is the mean number of buyers that one update of the stock serves.
- *Body running* is the share of the time in which any process runs the body. No lock can exceed 100 %, so the rest is all that a faster
  lock could gain with groups of this size. The lock-free strategies have no such figure, since their updates overlap.
- *CPU* is the CPU time of the processes, Redis and MongoDB together, as a share of all cores.
- MongoDB is a replica set with the write concern `majority`, and one member unless a row says otherwise. So each write or commit waits for the journal.
";

/// From this share of all cores, the page says that they are saturated.
const SATURATED: f64 = 0.85;
/// If other programs use this share of all cores, the page and the README say so.
const DISTURBED: f64 = 0.15;

/// Compares two strategies in the same setup.
struct Target {
    setup: Setup,
    ours: Strategy,
    other: Strategy,
    /// The lowest ratio that meets the target. A comparison without one is only reported.
    ratio: Option<f64>,
}

const TARGETS: [Target; 14] = [
    Target { setup: FOUR, ours: Fleet, other: LockFreeGrouped, ratio: None },
    Target { setup: SIXTEEN, ours: Fleet, other: LockFreeGrouped, ratio: None },
    Target { setup: SIXTY_FOUR, ours: Fleet, other: LockFreeGrouped, ratio: None },
    Target { setup: THREE_MEMBERS, ours: Fleet, other: LockFreeGrouped, ratio: None },
    Target { setup: FOUR, ours: Fleet, other: Combined, ratio: Some(1.0) },
    Target { setup: SIXTY_FOUR, ours: Fleet, other: Combined, ratio: Some(8.0) },
    Target { setup: RUNTIMES, ours: Fleet, other: Combined, ratio: None },
    Target { setup: LONE, ours: Fleet, other: Combined, ratio: Some(0.8) },
    Target { setup: LONE, ours: Combined, other: Locked, ratio: Some(0.9) },
    Target { setup: FOUR, ours: Locked, other: LockFree, ratio: None },
    Target { setup: FOUR, ours: Combined, other: LockFree, ratio: Some(20.0) },
    Target { setup: FOUR, ours: Transaction, other: LockFreeTransaction, ratio: None },
    Target { setup: SIXTEEN, ours: Transaction, other: LockFreeTransaction, ratio: None },
    Target { setup: FOUR, ours: Transaction, other: TwoWrites, ratio: None },
];

/// Runs the simulated sale, which belongs to the main workspace.
pub(super) fn simulated() -> io::Result<String> {
    let output = Command::new(env!("CARGO"))
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
        .args(["run", "--release", "--package", "simulation", "--", "--sale"])
        .stderr(Stdio::inherit())
        .output()?;

    if !output.status.success() {
        return Err(io::Error::other("the simulated sale has failed"));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

pub(super) fn page(results: &Results<'_>, simulated: &str) -> String {
    let Results { plan, mongodb, .. } = results;
    let mut text = format!(
        "{INTRODUCTION}\n![Purchases a second in 1 to 64 processes](sale.svg)\n\n\
         The figures are medians of {} rounds, with {}, on loopback:\n{}; MongoDB {}.\n{}\n{STRATEGIES}\n",
        plan.rounds,
        plan.size,
        machine::description(),
        mongodb.as_deref().unwrap_or("?"),
        disturbance(results),
    );
    if let Some(targets) = targets(results) {
        text += &format!("## Summary\n\n{}\n{RATIOS}\n", markdown(&published(targets)));
    }
    let processes = PROCESSES.to_owned() + &cpu_use(results).unwrap_or_default();
    let sections: [(_, &str, &[Setup]); 3] = [
        ("More processes", &processes, &BY_PROCESSES),
        ("Other deployments", DEPLOYMENTS, &[RUNTIMES, THREE_MEMBERS]),
        ("Fewer buyers", BUYERS, &BY_BUYERS),
    ];
    for (heading, about, setups) in sections {
        let is_wanted = |name: &str| setups.iter().any(|setup| setup.name == name);
        let table = rows(results.cases.iter().filter(|found| is_wanted(&found.case.variant)));
        if table.len() > 1 {
            text += &format!("## {heading}\n\n{about}\n{}\n", markdown(&table));
        }
    }
    text.extend(errors(results).iter().map(|error| format!("- {error}\n\n")));
    format!("{text}{SIMULATED}\n{simulated}\n{METHOD}")
}

/// The README's table. `None` if the run lacks one of its figures.
pub(super) fn headline(results: &Results<'_>) -> Option<String> {
    let mut text = format!(
        "| purchases a second: one item in MongoDB, 1,024 buyers, {} shared cores | 4 processes | 16 | 64 |\n|---|--:|--:|--:|\n",
        machine::cores()
    );

    for (strategy, name) in [
        (Locked, "`buy` above"),
        (Combined, "with `combine`"),
        (Fleet, "with `fleet`"),
        (LockFree, "no lock, one conditional update for each buyer"),
        (LockFreeGrouped, "no lock, one update for the waiting buyers of each process"),
    ] {
        let figure =
            |setup| Some(rate(Row::new("sale", find(results, setup, strategy)?).figure_us));
        text += &format!(
            "| {name} | {} | {} | {} |\n",
            figure(FOUR)?,
            figure(SIXTEEN)?,
            figure(SIXTY_FOUR)?
        );
    }

    let warning = disturbance(results);
    Some(if warning.is_empty() { text } else { format!("{text}\n{warning}") })
}

/// Says whether `fleet` in 64 processes is limited by the machine's cores.
fn cpu_use(results: &Results<'_>) -> Option<String> {
    let measured = find(results, SIXTY_FOUR, Fleet)?;
    let [processes, redis, mongodb] =
        [0, 1, 2].map(|part| percent(median_of(measured, |sample| cpu_shares(sample)[part])));
    let verdict = match total_cpu(measured) >= SATURATED {
        true => "The cores are saturated, so this row also measures the machine",
        false if !disturbance(results).is_empty() => "Other programs competed for the cores",
        false => "The cores are not saturated on average",
    };
    Some(format!(
        "With *fleet*, 64 processes use {processes} of the {} cores, Redis uses {redis}, and MongoDB uses {mongodb}.\n{verdict}.\n",
        machine::cores()
    ))
}

/// A warning if the machine was not idle, and otherwise nothing.
fn disturbance(results: &Results<'_>) -> String {
    let of_others = |sample: &Sample| {
        let all = sample.machine_cpu.as_secs_f64() / available_cpu_seconds(sample);
        all - cpu_shares(sample).iter().sum::<f64>()
    };
    let samples = results.cases.iter().flat_map(|measured| &measured.samples);
    match median(&Vec::from_iter(samples.map(of_others))) {
        share if share >= DISTURBED => {
            format!("**Other programs used {} of the cores during this run.**\n", percent(share))
        }
        _ => String::new(),
    }
}

fn available_cpu_seconds(sample: &Sample) -> f64 {
    sample.wall_ms / 1e3 * machine::cores() as f64
}

/// The shares of all cores that the processes, Redis and MongoDB have used in a round.
fn cpu_shares(sample: &Sample) -> [f64; 3] {
    let available = available_cpu_seconds(sample);
    let (redis, mongodb) = (sample.spent.cpu.as_secs_f64(), sample.mongodb_cpu.as_secs_f64());
    [sample.client_cpu_us / 1e6, redis, mongodb].map(|seconds| seconds / available)
}

fn total_cpu(measured: &Measured) -> f64 {
    median_of(measured, |sample| cpu_shares(sample).iter().sum())
}

fn median_of(measured: &Measured, value: impl Fn(&Sample) -> f64) -> f64 {
    median(&Vec::from_iter(measured.samples.iter().map(value)))
}

fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

fn body_share(measured: &Measured) -> String {
    if matches!(measured.case.kind, Kind::Sale(strategy) if !strategy.takes_lock()) {
        return "-".to_owned();
    }

    percent(median_of(measured, |sample| sample.in_bodies.as_secs_f64() * 1e3 / sample.wall_ms))
}

/// Every case.
pub(super) fn table(results: &Results<'_>) -> Table {
    rows(results.cases.iter())
}

fn rows<'a>(cases: impl Iterator<Item = &'a Measured>) -> Table {
    let heads = [
        "setup",
        "strategy",
        "purchases a second",
        "rounds",
        "p50",
        "p99",
        "group",
        "body running",
        "CPU",
        "errors",
    ];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for measured in cases {
        let row = Row::new("sale", measured);
        table.push(vec![
            row.settings.clone(),
            row.implementation.to_owned(),
            rate(row.figure_us),
            format!("{} to {}", rate(row.figure_us_max), rate(row.figure_us_min)),
            time(row.p50_us),
            time(row.p99_us),
            digits(median_of(measured, |sample| sample.acquired as f64 / sample.groups as f64)),
            body_share(measured),
            percent(total_cpu(measured)),
            row.errors.to_string(),
        ]);
    }
    table
}

/// One line for each target that this run has measured, under a header. `None` if there is none.
pub(super) fn targets(results: &Results<'_>) -> Option<Table> {
    let heads = ["case", "strategies", "ratio", "rounds", "target"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    table.extend(TARGETS.iter().filter_map(|target| target.line(results)));
    (table.len() > 1).then_some(table)
}

impl Target {
    fn line(&self, results: &Results<'_>) -> Option<Vec<String>> {
        let Self { setup, ours, other, ratio } = *self;
        let comparison = compare(results, setup, [ours, other])?;
        let has_errors = find(results, setup, ours)?.samples.iter().any(|sample| sample.errors > 0);
        let verdict = |ratio: f64| match comparison.ratio() >= ratio && !has_errors {
            true => format!("{ratio}, met"),
            false => format!("{ratio}, missed"),
        };
        Some(vec![
            setup.name.to_owned(),
            format!("*{}* against *{}*", ours.name(), other.name()),
            digits(comparison.ratio()),
            comparison.range(),
            ratio.map_or_default(verdict),
        ])
    }
}

fn find<'a>(results: &'a Results<'_>, setup: Setup, strategy: Strategy) -> Option<&'a Measured> {
    results.find(Kind::Sale(strategy), setup.name)
}

/// The figures are times, so the other strategy's time is divided by ours.
fn compare(
    results: &Results<'_>,
    setup: Setup,
    [ours, other]: [Strategy; 2],
) -> Option<Comparison> {
    let time = |sample: &Sample| sample.figure_us;
    let times =
        |strategy| Some(Vec::from_iter(find(results, setup, strategy)?.samples.iter().map(time)));
    Comparison::new(&times(other)?, &times(ours)?)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::Parser as _;

    use super::{Kind, TARGETS};
    use crate::{cli::Options, workload};

    #[test]
    fn sale_measures_every_target() {
        let options = Options::parse_from(["lock-bench", "--only", "sale"]);
        let [plan] = &workload::plan(&options, Path::new(""))[..] else { panic!("one workload") };
        for target in TARGETS {
            let cases = plan.cases.iter().filter(|case| case.variant == target.setup.name);
            let kinds: Vec<_> = cases.map(|case| case.kind).collect();
            assert!(
                [target.ours, target.other]
                    .iter()
                    .all(|strategy| kinds.contains(&Kind::Sale(*strategy)))
            );
        }
    }
}
