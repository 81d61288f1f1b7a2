//! Chooses the charts and their bars. All other results appear only in the tables.

use std::collections::HashSet;

use super::{
    Row,
    chart::{BLUE, Bar, Chart, GREEN, ORANGE, PURPLE, Panel, SKY_BLUE, Series},
    format::{digits, time},
};
use crate::{
    cli::Workload,
    implementation::{Kind, Strategy},
    run::{Measured, Results},
    worker::Flavour,
    workload::Figure,
};

const OURS: Series = Series { name: "cache-lock", colour: BLUE };
const BASELINE: Series = Series { name: "baseline of raw commands", colour: ORANGE };
const PEER: Series = Series { name: "other crate", colour: GREEN };

/// The sizes of the sale that are charted. Grouping does not pay at the first, and does at the
/// others.
const BUYERS: [&str; 3] = ["4 buyers", "64 buyers", "1000 buyers"];

/// Returns the chart of a workload, if it has one.
pub(super) fn of(results: &Results<'_>) -> Option<Chart> {
    let (title, subtitle, panels) = match results.plan.workload {
        Workload::Uncontended => (
            "One caller on a free lock".to_owned(),
            "Time to acquire and release. Median of the rounds; lower is better.",
            // The summary uses this runtime too, so both show the same figures.
            vec![times(results, |measured| measured.case.flavour == Flavour::MultiThread)],
        ),
        Workload::Processes => (
            format!("{} on one key", results.plan.size),
            "Total time, with each lock's fastest setting. Median of the rounds; lower is better.",
            vec![times(results, |_| true)],
        ),
        Workload::HandOff => (
            "Hand-off to another process".to_owned(),
            "Time from the release to the next section, with each lock's fastest setting. \
             Median of the rounds; lower is better.",
            vec![times(results, |_| true)],
        ),
        Workload::Sale => (
            "A sale of one item on MongoDB".to_owned(),
            "Purchases a second. Median of the rounds; higher is better. \
             Each group has its own scale.",
            BUYERS.iter().filter_map(|buyers| purchases(results, buyers)).collect(),
        ),
        _ => return None,
    };
    Some(Chart { title, subtitle, panels })
}

/// One bar for each implementation, with its fastest setting that had no errors.
fn times(results: &Results<'_>, is_wanted: fn(&Measured) -> bool) -> Panel {
    let cases = results.cases.iter().filter(|measured| is_wanted(measured));
    let mut rows: Vec<_> = cases
        .filter_map(|measured| {
            Some((series(measured.case.kind)?, measured, row(results, measured)?))
        })
        .collect();
    rows.sort_by(|(.., left), (.., right)| left.figure_us.total_cmp(&right.figure_us));
    let mut seen = HashSet::new();
    rows.retain(|(.., row)| seen.insert(row.implementation));
    let bars = rows.into_iter().map(|(series, measured, row)| {
        let label = match measured.case.kind.settings() {
            // A lone caller never retries.
            settings if settings.is_empty() || measured.case.figure == Figure::Cycle => {
                row.implementation.to_owned()
            }
            settings => format!("{}, {settings}", row.implementation),
        };
        Bar { label, value: row.figure_us, text: time(row.figure_us), series }
    });
    Panel { heading: None, bars: bars.collect() }
}

/// Returns `None` for the variants that only the tables show.
fn series(kind: Kind) -> Option<Series> {
    match kind {
        Kind::CacheLock { background: false } | Kind::Unfenced => Some(OURS),
        Kind::Raw { .. } | Kind::RawFenced | Kind::DirectGrant { raise: true } => Some(BASELINE),
        Kind::Peer(..) => Some(PEER),
        _ => None,
    }
}

/// One bar for each strategy. Returns `None` if the run did not include this number of buyers.
fn purchases(results: &Results<'_>, buyers: &str) -> Option<Panel> {
    let cases = results.cases.iter().filter(|measured| measured.case.variant == buyers);
    let bar = |measured: &Measured| {
        let Kind::Sale(strategy) = measured.case.kind else { return None };
        let colour = match strategy {
            Strategy::LockFree => ORANGE,
            Strategy::Locked => PURPLE,
            Strategy::Combined => BLUE,
            Strategy::Transaction => SKY_BLUE,
            Strategy::LockFreeGrouped => GREEN,
        };
        let (name, value) = (strategy.name(), 1e6 / row(results, measured)?.figure_us);
        Some(Bar {
            label: name.to_owned(),
            value,
            text: digits(value),
            series: Series { name, colour },
        })
    };
    let bars: Vec<_> = cases.filter_map(bar).collect();
    (!bars.is_empty()).then(|| Panel { heading: Some(buyers.to_owned()), bars })
}

/// Returns `None` for a case with errors, because its time is not comparable.
fn row(results: &Results<'_>, measured: &Measured) -> Option<Row> {
    Some(Row::new(results.plan.workload.name(), measured)).filter(|row| row.errors == 0)
}
