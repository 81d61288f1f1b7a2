//! Reports the results of a run as tables, pages and JSON.

mod chart;
pub(crate) mod features;
mod figures;
mod format;
mod machine;
mod markdown;
mod readme;
mod row;
mod sale;
mod table;
mod targets;

use std::fs;

pub(crate) use self::{machine::COMMIT, row::Row};
use crate::{
    Error,
    cli::{Options, Workload},
    run::Results,
};

/// Prints the tables, and writes the files that the options request.
pub(crate) fn write(options: &Options, results: &[Results<'_>]) -> Result<(), Error> {
    for results in results {
        println!("{}\n", table::title(results.plan));
        println!("{}", format::for_terminal(&table::of(results)));
        for error in row::errors(results) {
            println!("{error}");
        }
    }
    // The sale runs last.
    let (sale, locks) = match results.split_last() {
        Some((last, others)) if last.plan.workload == Workload::Sale => (Some(last), others),
        _ => (None, results),
    };
    for targets in targets::table(locks).into_iter().chain(sale.and_then(sale::targets)) {
        println!("Targets\n\n{}", format::for_terminal(&targets));
    }
    if let Some(file) = &options.json {
        let rows: Vec<Row> = results.iter().flat_map(Row::all).collect();
        fs::write(file, serde_json::to_string_pretty(&rows)? + "\n")?;
    }
    if let Some(docs) = options.docs() {
        let charts = docs.join("benchmarks");
        fs::create_dir_all(&charts)?;
        for results in results {
            if let Some(chart) = figures::of(results) {
                chart.draw(&charts.join(format!("{}.svg", results.plan.workload.name())))?;
            }
        }
        let mut pages = Vec::new();
        if !locks.is_empty() {
            pages.push((docs.join("benchmarks.md"), markdown::summary(options, locks)));
            pages.push((charts.join("tables.md"), markdown::tables(locks)));
        }
        if let Some(sale) = sale {
            pages.push((charts.join("sale.md"), sale::page(sale, &sale::simulated()?)));
        }
        let readme = docs.canonicalize()?.with_file_name("README.md");
        if let Ok(old) = fs::read_to_string(&readme) {
            let new = readme::updated(&old, locks, sale);
            pages.extend((new != old).then_some((readme, new)));
        }
        for (file, text) in pages {
            fs::write(&file, text)?;
            println!("{} is written.", file.display());
        }
    }
    Ok(())
}
