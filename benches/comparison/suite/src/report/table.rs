//! Builds the table of each workload.

use super::{
    Row,
    format::{Table, digits, time},
    row::spread,
    sale,
};
use crate::{cli::Workload, run::Results, workload::Plan};

/// The title of a workload's section.
pub(super) fn title(plan: &Plan) -> String {
    format!("{}: {}", name(plan.workload), plan.size)
}

fn name(workload: Workload) -> &'static str {
    match workload {
        Workload::Uncontended => "(a) One caller, no contention",
        Workload::Seckill => "(b) Seckill, one process on two keys",
        Workload::HandOff => "(c) Hand-off between two processes",
        Workload::Processes => "(d) Several processes on one key",
        Workload::Scaling => "(e) The same callers spread over more processes",
        Workload::IdleKeys => "(f) One caller, unrelated keys on the server",
        Workload::Leases => "(g) Renewing held locks",
        Workload::ForeignHolder => "(h) Waiting for a foreign program",
        Workload::Burst => "(i) Many callers at once, each on a free key",
        Workload::OwnKeys => "(j) Processes that reuse their keys",
        Workload::Sets => "(k) Eight locks at once, without contention",
        Workload::Cluster => "(l) Redis Cluster",
        Workload::Shared => "(m) Readers and permits",
        Workload::Quorum => "(n) A quorum",
        Workload::Fair => "(o) The fair lock",
        Workload::Overload => "(p) An overload with clients that give up",
        Workload::Sale => "(q) A sale of one item on MongoDB",
    }
}

pub(super) fn of(results: &Results<'_>) -> Table {
    let rows = Row::all(results);
    match results.plan.workload {
        Workload::Leases => leases(&rows),
        Workload::Fair => fair(results, &rows),
        Workload::Overload => overload(results, &rows),
        Workload::Sale => sale::table(results),
        _ => waits(results, &rows),
    }
}

fn waits(results: &Results<'_>, rows: &[Row]) -> Table {
    let figure = match results.plan.workload {
        Workload::Uncontended | Workload::IdleKeys | Workload::OwnKeys | Workload::Sets => {
            "time per cycle"
        }
        Workload::HandOff | Workload::ForeignHolder => "time per hand-off",
        Workload::Cluster | Workload::Shared | Workload::Quorum => "time",
        _ => "total time",
    };
    let heads = [
        "implementation",
        "settings",
        figure,
        "range",
        "ratio",
        "errors",
        "commands sent",
        "commands run",
        "p50",
        "p99",
        "max",
        "client CPU",
        "server CPU",
    ];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for (index, row) in rows.iter().enumerate() {
        let first = rows[reference(results, index)].figure_us;
        table.push(vec![
            row.implementation.to_owned(),
            row.settings.clone(),
            time(row.figure_us),
            format!("{} to {}", time(row.figure_us_min), time(row.figure_us_max)),
            digits(row.figure_us / first),
            row.errors.to_string(),
            digits(row.commands_per_acquisition),
            digits(row.info_commands_per_acquisition),
            time(row.p50_us),
            time(row.p99_us),
            time(row.max_us),
            time(row.client_cpu_us_per_acquisition),
            time(row.server_cpu_us_per_acquisition),
        ]);
    }
    table
}

/// Returns the row to compare with: the first one under the same conditions or, if the workload
/// compares conditions, the first one of the same implementation.
fn reference(results: &Results<'_>, index: usize) -> usize {
    let cases = &results.cases;
    let own = &cases[index].case;
    let first = match results.plan.workload {
        Workload::IdleKeys => cases.iter().position(|other| other.case.kind == own.kind),
        _ => cases.iter().position(|other| other.case.variant == own.variant),
    };
    first.unwrap_or(index)
}

fn fair(results: &Results<'_>, rows: &[Row]) -> Table {
    let heads = [
        "implementation",
        "settings",
        "sections/s",
        "range",
        "throughput ratio",
        "refused, busy process",
        "longest wait, quiet processes",
        "errors",
    ];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for (index, row) in rows.iter().enumerate() {
        let rate = |us_each: f64| digits(1e6 / us_each);
        table.push(vec![
            row.implementation.to_owned(),
            row.settings.clone(),
            rate(row.figure_us),
            format!("{} to {}", rate(row.figure_us_max), rate(row.figure_us_min)),
            digits(rows[reference(results, index)].figure_us / row.figure_us),
            format!("{} %", digits(100.0 * row.busy_refused.unwrap_or(f64::NAN))),
            time(row.quiet_max_wait_us.unwrap_or(f64::NAN)),
            row.errors.to_string(),
        ]);
    }
    table
}

fn overload(results: &Results<'_>, rows: &[Row]) -> Table {
    let heads = ["implementation", "settings", "share served", "range", "calls/s", "errors"];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for (measured, row) in results.cases.iter().zip(rows) {
        let samples = measured.samples.iter();
        let [share, least, most] =
            spread(samples.map(|sample| sample.in_bodies.as_secs_f64() * 1e3 / sample.wall_ms));
        table.push(vec![
            row.implementation.to_owned(),
            row.settings.clone(),
            format!("{share:.2}"),
            format!("{least:.2} to {most:.2}"),
            digits(1e6 / row.figure_us),
            row.errors.to_string(),
        ]);
    }
    table
}

fn leases(rows: &[Row]) -> Table {
    let heads = [
        "implementation",
        "settings",
        "held for",
        "held",
        "failed or lost",
        "commands sent/s",
        "commands run/s",
        "client CPU",
        "server CPU",
    ];
    let mut table = vec![heads.map(str::to_owned).to_vec()];
    for row in rows {
        let seconds = row.wall_ms / 1e3;
        let held = row.acquisitions as f64;
        // In percent of one core.
        let share = |us_each: f64| format!("{} %", digits(us_each * held / 1e4 / seconds));
        table.push(vec![
            row.implementation.to_owned(),
            row.settings.clone(),
            time(seconds * 1e6),
            row.acquisitions.to_string(),
            row.errors.to_string(),
            format!("{:.0}", row.commands_per_acquisition * held / seconds),
            format!("{:.0}", row.info_commands_per_acquisition * held / seconds),
            share(row.client_cpu_us_per_acquisition),
            share(row.server_cpu_us_per_acquisition),
        ]);
    }
    table
}
