//! The JSON report.

use std::{fs::File, io, io::BufWriter, path::Path};

use serde::Serialize;

use crate::{
    checks::{Coverage, Violation},
    history::{Loss, RegisterCounts, Span},
    lab::Outcome,
    schedule::Schedule,
    wire::Stats,
};

#[derive(Serialize)]
struct Run<'a> {
    schedule: &'a Schedule,
    nanoseconds: u64,
    sections: usize,
    refused: usize,
    landed: usize,
    registers: RegisterCounts,
    stats: Stats,
    faults: &'a [Span],
    losses: &'a [Loss],
    violations: &'a [Violation],
    rules: &'a [Coverage],
}

pub(crate) fn write(path: &Path, runs: &[(Schedule, Outcome)]) -> io::Result<()> {
    let runs: Vec<_> = runs
        .iter()
        .map(|(schedule, Outcome { history, violations, coverage })| Run {
            schedule,
            nanoseconds: history.ended - history.began,
            sections: history.sections.len(),
            refused: history.refused.len(),
            landed: history.landed.len(),
            registers: history.registers,
            stats: history.stats,
            faults: &history.faults,
            losses: &history.losses,
            violations,
            rules: coverage,
        })
        .collect();

    let file = BufWriter::new(File::create(path)?);
    serde_json::to_writer_pretty(file, &runs)?;
    Ok(())
}
