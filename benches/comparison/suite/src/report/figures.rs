//! Defines the charts of each workload.

use std::path::Path;

use super::{
    Row,
    chart::{self, Bar, Line, Series},
    format::{digits, time},
};
use crate::{
    Error,
    cli::Workload,
    implementation::{Kind, Peer, Strategy},
    run::{Measured, Results},
    task::Task,
    worker::Flavour,
    workload::{Case, Figure},
};

/// Draws the charts of the workloads that were run.
pub(super) fn draw_all(results: &[Results<'_>], directory: &Path) -> Result<(), Error> {
    for results in results {
        let file = |name: &str| directory.join(format!("{name}.svg"));
        let workload = results.plan.workload;
        let svg = file(workload.name());
        match workload {
            Workload::Uncontended => chart::bars(
                &svg,
                "One acquire and release, without contention",
                "median of the rounds, on a runtime of one thread",
                &bars(results, by_figure, |measured| {
                    measured.case.flavour == Flavour::CurrentThread && sends(measured)
                }),
                time,
            )?,
            Workload::Seckill => {
                let title = format!("Seckill: {} at once on two keys", results.plan.size);
                crowd(results, &title, &svg, &file("seckill-commands"))?;
            }
            Workload::Processes => {
                let title = format!("{} at once on one key", results.plan.size);
                crowd(results, &title, &svg, &file("processes-commands"))?;
            }
            Workload::HandOff => chart::bars(
                &svg,
                "From the release in one process to the section in the other",
                "median",
                &bars(results, by_figure, all),
                time,
            )?,
            Workload::ForeignHolder => chart::bars(
                &svg,
                "From a foreign program's release to our section",
                "median",
                &bars(results, by_figure, all),
                time,
            )?,
            Workload::Scaling => chart::lines(
                &svg,
                &format!("{} at once on one key, from 1 to 64 processes", results.plan.size),
                "total time",
                "processes",
                &lines(results, |case, row| Some((case.tasks.len() as f64, row.figure_us))),
                time,
            )?,
            Workload::Burst => chart::lines(
                &svg,
                "Throughput of one process whose callers each have their own key",
                "locks per second",
                "callers",
                &lines(results, throughput),
                |locks| format!("{} k", digits(locks / 1e3)),
            )?,
            Workload::Sale => chart::lines(
                &svg,
                "A sale of one item on MongoDB",
                "purchases a second, median of the rounds",
                "buyers at a time",
                &lines(results, purchases),
                |purchases| format!("{purchases:.0}"),
            )?,
            Workload::IdleKeys
            | Workload::Leases
            | Workload::OwnKeys
            | Workload::Sets
            | Workload::Shared
            | Workload::Quorum
            | Workload::Fair
            | Workload::Cluster => {}
        }
    }
    Ok(())
}

/// The files of a workload's charts in the summary, with what they show.
pub(super) fn of(workload: Workload) -> &'static [(&'static str, &'static str)] {
    match workload {
        Workload::Uncontended => &[("uncontended", "The time of an acquire and release")],
        Workload::Seckill => &[
            ("seckill", "The total time of 1,000 callers"),
            ("seckill-commands", "The commands sent for each acquisition"),
        ],
        Workload::HandOff => &[("hand-off", "The time of a hand-off between two processes")],
        Workload::Processes => &[
            ("processes", "The total time of four processes"),
            ("processes-commands", "The commands sent for each acquisition"),
        ],
        Workload::Scaling => &[("scaling", "The time over the number of processes")],
        Workload::ForeignHolder => {
            &[("foreign-holder", "The time from the release to the section")]
        }
        Workload::Burst => &[("burst", "The throughput over the number of callers")],
        Workload::IdleKeys
        | Workload::Leases
        | Workload::OwnKeys
        | Workload::Sets
        | Workload::Shared
        | Workload::Sale
        | Workload::Quorum
        | Workload::Fair
        | Workload::Cluster => &[],
    }
}

fn crowd(results: &Results<'_>, title: &str, walls: &Path, commands: &Path) -> Result<(), Error> {
    let subtitle = "total time, median of the rounds";
    chart::bars(walls, title, subtitle, &bars(results, by_figure, all), time)?;
    let subtitle = "commands sent per acquisition";
    chart::bars(commands, title, subtitle, &bars(results, by_commands, sends), digits)
}

/// The in-memory store sends no commands, so it cannot appear on the same scale.
fn sends(measured: &Measured) -> bool {
    measured.case.kind != Kind::InMemory
}

fn all(_: &Measured) -> bool {
    true
}

fn by_figure(row: &Row) -> (f64, String) {
    (row.figure_us, time(row.figure_us))
}

fn by_commands(row: &Row) -> (f64, String) {
    (row.commands_per_acquisition, digits(row.commands_per_acquisition))
}

/// Sorts the bars by length, the shortest first. Runs with errors are not comparable, and come
/// last.
fn bars(
    results: &Results<'_>,
    value: fn(&Row) -> (f64, String),
    wanted: impl Fn(&Measured) -> bool,
) -> Vec<Bar> {
    let mut bars: Vec<Bar> = results
        .cases
        .iter()
        .filter(|measured| wanted(measured))
        .map(|measured| {
            let row = Row::new(results.plan.workload.name(), measured);
            let (value, text) = value(&row);
            let failed = row.errors > 0;
            let text = if failed { format!("{text}, with errors") } else { text };
            Bar { label: label(measured), value, text, series: series(measured), failed }
        })
        .filter(|bar| bar.value.is_finite() && bar.value > 0.0)
        .collect();
    bars.sort_by(|left, right| {
        left.failed.cmp(&right.failed).then(left.value.total_cmp(&right.value))
    });
    bars
}

/// The number of callers and their locks per second, if they are in one process and lock
/// repeatedly.
fn throughput(case: &Case, row: &Row) -> Option<(f64, f64)> {
    let [Task::Crowd { callers, sections: 2.., .. }] = case.tasks[..] else { return None };
    let is_shown = !matches!(
        case.kind,
        Kind::RawFenced
            | Kind::CacheLock { background: true }
            | Kind::Peer(Peer::AsyncRedisLock | Peer::DistributedLock, _)
    );
    (is_shown && row.errors == 0)
        .then(|| (f64::from(callers), row.acquisitions as f64 * 1e6 / row.figure_us))
}

/// The number of buyers and their purchases a second.
fn purchases(case: &Case, row: &Row) -> Option<(f64, f64)> {
    let Task::Sell(part) = case.tasks[0] else { return None };
    let buyers = f64::from(part.buyers) * case.tasks.len() as f64;
    (row.errors == 0).then_some((buyers, 1e6 / row.figure_us))
}

/// One line for each implementation.
fn lines(results: &Results<'_>, point: fn(&Case, &Row) -> Option<(f64, f64)>) -> Vec<Line> {
    let mut lines: Vec<Line> = Vec::new();
    for measured in &results.cases {
        let row = Row::new(results.plan.workload.name(), measured);
        let Some(point) = point(&measured.case, &row) else { continue };
        let label = label(measured);
        match lines.iter_mut().find(|line| line.label == label) {
            Some(line) => line.points.push(point),
            None => lines.push(Line { label, points: vec![point], series: series(measured) }),
        }
    }
    lines
}

fn label(measured: &Measured) -> String {
    let (kind, alone) = (measured.case.kind, measured.case.figure == Figure::Cycle);
    match kind.settings() {
        settings if settings.is_empty() || alone => kind.name().to_owned(),
        settings => format!("{}, {settings}", kind.name()),
    }
}

fn series(measured: &Measured) -> Series {
    match measured.case.kind {
        kind if kind.is_ours() => Series::Ours,
        kind if kind.is_peer() => Series::Peer,
        // Pale, so that it stands apart from the lock-free lines.
        Kind::Sale(Strategy::Locked) => Series::Peer,
        _ => Series::Baseline,
    }
}
