//! Chooses the charts and their bars. All other results appear only in the tables.

use std::collections::HashSet;

use super::{
    Row,
    chart::{BLUE, Bar, Chart, GREEN, ORANGE, Panel, Series},
    format::{rate, time},
};
use crate::{
    cli::Workload,
    implementation::{Kind, Strategy},
    run::{Measured, Results},
    worker::Flavour,
    workload::{Figure, sale::BY_PROCESSES},
};

const OURS: Series = Series { name: "cache-lock", colour: BLUE };
const BASELINE: Series = Series { name: "baseline of raw commands", colour: ORANGE };
const PEER: Series = Series { name: "other crate", colour: GREEN };
const NO_LOCK: Series = Series { name: "no lock", colour: ORANGE };

const SALE: [(Strategy, &str, Series); 5] = [
    (Strategy::Locked, "plain lock", OURS),
    (Strategy::Combined, "with combine", OURS),
    (Strategy::Fleet, "with combine and fleet", OURS),
    (Strategy::LockFree, "plain lock-free update", NO_LOCK),
    (Strategy::LockFreeGrouped, "grouped in each process", NO_LOCK),
];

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
            "1,024 buyers of one item on MongoDB, in 1 to 64 processes".to_owned(),
            "Purchases a second. Median of the rounds; higher is better.",
            BY_PROCESSES.iter().filter_map(|setup| purchases(results, setup.name)).collect(),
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

/// One bar for each strategy. Returns `None` if the run lacks this setup.
fn purchases(results: &Results<'_>, setup: &'static str) -> Option<Panel> {
    let bar = |(strategy, label, series): (_, &str, _)| {
        let figure_us = row(results, results.find(Kind::Sale(strategy), setup)?)?.figure_us;
        Some(Bar { label: label.to_owned(), value: 1e6 / figure_us, text: rate(figure_us), series })
    };

    let bars: Vec<_> = SALE.into_iter().filter_map(bar).collect();
    (!bars.is_empty()).then_some(Panel { heading: Some(setup), bars })
}

/// Returns `None` for a case with errors, because its time is not comparable.
fn row(results: &Results<'_>, measured: &Measured) -> Option<Row> {
    Some(Row::new(results.plan.workload.name(), measured)).filter(|row| row.errors == 0)
}
