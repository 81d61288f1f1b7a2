//! The page `docs/benchmarks/sale.md`. It has its own run, so it can be regenerated without the
//! other pages.

use super::{
    Row,
    format::{Table, digits, markdown, time},
    machine,
    row::errors,
    targets::{Comparison, published},
};
use crate::{
    implementation::{Kind, Strategy},
    run::{Measured, Results},
};

const METHOD: &str = "\
## Method

- The buyers are spread over four processes, and a lone buyer has one. Each buys again as soon as it has its response. The time
  includes the purchases that are in progress at the end, and p50 and p99 are those of whole purchases.
- MongoDB is a replica set of one member with its default write concern, so each write or commit waits for the journal. The
  driver has its default pool of 10 connections in each process.
- Every case runs once in each round, in rotating order, in fresh processes that have already connected. Afterwards, the stock and
  the orders must match the confirmed purchases.
- *lock-free* is the baseline: an `$inc` on the condition that a unit is left, then an insert.
- *under the lock* reads the stock, updates it and inserts the order. *combined* is the same body with `combine`. Neither is fenced.
- *combined, fenced transaction* makes these three requests in a [fenced transaction](../fencing.md#transactions). Only this
  strategy loses no order if a process dies between its writes. It does not look for repeated buyers, as `group_sale.rs` does.
- *lock-free, grouped* has one task in each process, which takes all waiting buyers from a channel. One pipeline update takes
  their units, and one `insert_many` stores their orders. The processes do not wait for each other.
";

/// Compares two strategies with the same number of buyers.
struct Target {
    variant: &'static str,
    ours: Strategy,
    other: Strategy,
    /// The lowest ratio of purchases a second that meets the target.
    ratio: f64,
    needs_lower_p99: bool,
}

#[rustfmt::skip]
const TARGETS: [Target; 3] = [
    Target { variant: "1000 buyers", ours: Strategy::Combined, other: Strategy::LockFree, ratio: 20.0, needs_lower_p99: true },
    Target { variant: "1000 buyers", ours: Strategy::Transaction, other: Strategy::LockFree, ratio: 15.0, needs_lower_p99: false },
    Target { variant: "1 buyer", ours: Strategy::Combined, other: Strategy::Locked, ratio: 0.9, needs_lower_p99: false },
];

pub(super) fn page(results: &Results<'_>) -> String {
    let Results { plan, mongodb, .. } = results;
    let mut text = format!(
        "# A sale of one item on MongoDB\n\n\
         Each purchase decrements the stock of one item and inserts an order. [`combine`](../combine.md) does this once for all\n\
         waiting buyers. `cargo run --release -p lock-bench -- --only sale --docs docs` generates this page in about 8 minutes.\n\
         It needs `mongod`, which `scripts/set-up.sh` installs.\n\n\
         The figures are medians of {} rounds, with {}, on loopback:\n{}; MongoDB {}.\n\n\
         ![Purchases a second for each strategy](sale.svg)\n\n",
        plan.rounds,
        plan.size,
        machine::description(),
        mongodb.as_deref().unwrap_or("?"),
    );
    if let Some(targets) = targets(results) {
        text += &format!("## Summary\n\n{}\n", markdown(&published(targets)));
    }
    text += &format!(
        "## Results\n\n{}\nHigher is better. A *ratio* divides two medians, here by that of *lock-free* with the same buyers.\n\
         The disk and the shared cores set the absolute figures, so compare only within one run.\n\n",
        markdown(&table(results))
    );
    text.extend(errors(results).iter().map(|error| format!("- {error}\n\n")));
    text + METHOD
}

/// Every case, the most buyers first.
pub(super) fn table(results: &Results<'_>) -> Table {
    let heads =
        ["buyers", "strategy", "purchases a second", "rounds", "ratio", "p50", "p99", "errors"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    let sizes = results.cases.chunk_by(|left, right| left.case.variant == right.case.variant);
    for measured in sizes.rev().flatten() {
        let row = row(measured);
        let baseline = find(results, &measured.case.variant, Strategy::LockFree);
        let comparison = baseline.and_then(|baseline| compare(measured, baseline));
        let rate = |us_each: f64| digits(1e6 / us_each);
        table.push(vec![
            row.settings.clone(),
            row.implementation.to_owned(),
            rate(row.figure_us),
            format!("{} to {}", rate(row.figure_us_max), rate(row.figure_us_min)),
            digits(comparison.map_or(f64::NAN, Comparison::ratio)),
            time(row.p50_us),
            time(row.p99_us),
            row.errors.to_string(),
        ]);
    }
    table
}

/// One line for each target that this run has measured, under a header. `None` if there is none.
pub(super) fn targets(results: &Results<'_>) -> Option<Table> {
    let heads = ["case", "compared with", "ratio", "rounds", "target"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    table.extend(TARGETS.iter().filter_map(|target| target.line(results)));
    (table.len() > 1).then_some(table)
}

impl Target {
    fn line(&self, results: &Results<'_>) -> Option<Vec<String>> {
        let ours = find(results, self.variant, self.ours)?;
        let other = find(results, self.variant, self.other)?;
        let comparison = compare(ours, other)?;
        let (ours, other) = (row(ours), row(other));
        let is_met = comparison.ratio() >= self.ratio
            && ours.errors == 0
            && (!self.needs_lower_p99 || ours.p99_us < other.p99_us);
        Some(vec![
            format!("{}, {}", ours.implementation, self.variant),
            other.implementation.to_owned(),
            digits(comparison.ratio()),
            comparison.range(),
            format!(
                "{}{}, {}",
                self.ratio,
                if self.needs_lower_p99 { " with a lower p99" } else { "" },
                if is_met { "met" } else { "missed" }
            ),
        ])
    }
}

fn row(measured: &Measured) -> Row {
    Row::new("sale", measured)
}

fn find<'a>(results: &'a Results<'_>, variant: &str, strategy: Strategy) -> Option<&'a Measured> {
    let mut cases = results.cases.iter();
    cases.find(|found| found.case.kind == Kind::Sale(strategy) && found.case.variant == variant)
}

/// Compares the purchases a second of two cases. Their figure is the time per purchase, so the
/// ratio is inverted.
fn compare(ours: &Measured, other: &Measured) -> Option<Comparison> {
    let times =
        |case: &Measured| Vec::from_iter(case.samples.iter().map(|sample| sample.figure_us));
    Comparison::new(&times(other), &times(ours))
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
            let cases = plan.cases.iter().filter(|case| case.variant == target.variant);
            let kinds: Vec<_> = cases.map(|case| case.kind).collect();
            assert!(
                [target.ours, target.other]
                    .iter()
                    .all(|strategy| kinds.contains(&Kind::Sale(*strategy)))
            );
        }
    }
}
