//! The table of a run, and the history around its violations.

use std::{collections::BTreeMap, fmt::Write};

use crate::{
    checks::{
        Coverage, Rule, Status, Violation, describe, remote_results, shares, spanning_groups,
    },
    clock::millis,
    history::{History, RegisterCounts},
    lab::Outcome,
    schedule::Schedule,
    wire::Ending,
};

/// The number of violations that are shown with their history.
const SHOWN: usize = 3;
/// How much history is shown before and after a violation.
const AROUND: u64 = millis(300);
/// The maximum number of history lines per violation.
const LINES: usize = 40;

pub(crate) fn table(schedule: &Schedule, outcome: &Outcome) -> String {
    let history = &outcome.history;
    let seconds = (history.ended - history.began) as f64 / 1e9;
    let work = &schedule.work;
    let keys = work.hot + work.slow + work.many + work.long + work.flights;

    let mut text = String::new();
    let mut row = |name: &str, value: String| {
        let _ = writeln!(text, "  {name:<40} {value:>12}");
    };

    row("seed", schedule.seed.to_string());
    row("seconds", format!("{seconds:.1}"));
    row("keys", keys.to_string());
    section_rows(schedule, history, &mut row);
    acquisition_rows(history, &mut row);
    workload_rows(history, &mut row);
    register_rows(&history.registers, &mut row);
    fault_rows(history, &mut row);
    rule_rows(outcome, &mut row);

    for Coverage { rule, status, .. } in &outcome.coverage {
        if *status == Status::NotChecked {
            let _ = writeln!(text, "NOT CHECKED: {}", rule.name());
        }
    }
    text
}

fn section_rows(schedule: &Schedule, history: &History, row: &mut impl FnMut(&str, String)) {
    row("sections", history.sections.len().to_string());

    let mut kinds: BTreeMap<_, usize> = BTreeMap::new();
    for section in &history.sections {
        *kinds.entry(section.kind).or_default() += 1;
    }
    for (kind, count) in kinds {
        row(&format!("  {kind:?}"), count.to_string());
    }

    if let Some(commit) = &schedule.beside {
        let [today, other] = shares(history, schedule);
        row("sections on hot keys, today", today.to_string());
        row(&format!("  and of {commit}"), other.to_string());
    }

    let lost = history.sections.iter().filter(|section| section.lost).count();
    row("sections that lost their lease", lost.to_string());
}

fn acquisition_rows(history: &History, row: &mut impl FnMut(&str, String)) {
    let stats = &history.stats;
    row("calls without a lock", history.refused.len().to_string());
    row("hand-overs without the server", stats.handed_over.to_string());
    row("retained leases reused", stats.reused.to_string());
    row("retained leases demanded", stats.demanded.to_string());
    row("batches of surviving processes", stats.batches.to_string());
    row("  requests in them", stats.batched.to_string());
}

fn workload_rows(history: &History, row: &mut impl FnMut(&str, String)) {
    row("calls with combine", history.combined.len().to_string());

    let failed = history.fleet_calls.iter().filter(|call| matches!(call.ending, Ending::Failed(_)));
    row("calls with fleet", history.fleet_calls.len().to_string());
    row("  with results from another process", remote_results(history).to_string());
    row("  that failed, and may have run", failed.count().to_string());
    row("  that went local in surviving processes", history.stats.went_local.to_string());

    row("fleet groups", history.fleet_groups.len().to_string());
    row("  that spanned processes", spanning_groups(history).to_string());

    row("abandoned tickets", history.abandoned.len().to_string());
    row("strangers at old addresses", history.strangers.len().to_string());
    row("values of flights", history.landed.len().to_string());
}

fn register_rows(registers: &RegisterCounts, row: &mut impl FnMut(&str, String)) {
    row("fenced writes", registers.fenced_writes.to_string());
    row("  refused by the fence", registers.fenced_refusals.to_string());

    row("unfenced writes", registers.unfenced_writes.to_string());
    row("  after the end of the validity", registers.late_writes.to_string());
    row("  that caused a lost update", registers.excused.to_string());
}

fn fault_rows(history: &History, row: &mut impl FnMut(&str, String)) {
    row("losses of data or of time", history.losses.len().to_string());
    row("faults", history.faults.len().to_string());

    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    for span in &history.faults {
        let kind = kind_of(&format!("{:?}", span.fault));
        *kinds.entry(kind).or_default() += 1;
    }
    for (kind, count) in kinds {
        row(&format!("  {kind}"), count.to_string());
    }
}

fn rule_rows(outcome: &Outcome, row: &mut impl FnMut(&str, String)) {
    row("samples for each rule", String::new());
    for coverage in &outcome.coverage {
        let samples = match coverage.status {
            Status::Checked | Status::NotChecked => coverage.samples.to_string(),
            Status::NotApplicable => "n/a".to_owned(),
        };
        row(&format!("  {}", coverage.rule.name()), samples);
    }

    row("violations", outcome.violations.len().to_string());
    for rule in Rule::ALL {
        let broken = outcome.violations.iter().filter(|violation| violation.rule == rule).count();
        if broken > 0 {
            row(&format!("  {}", rule.name()), broken.to_string());
        }
    }
}

/// `Kill { process: 1 }` is of the kind `Kill`.
pub(crate) fn kind_of(fault: &str) -> String {
    fault.split([' ', '{', '(']).next().unwrap_or_default().to_owned()
}

/// The first violations, each with what happened around it.
pub(crate) fn violations(outcome: &Outcome) -> String {
    let mut text = String::new();
    for violation in outcome.violations.iter().take(SHOWN) {
        around(outcome, violation, &mut text);
    }

    let more = outcome.violations.len().saturating_sub(SHOWN);
    if more > 0 {
        let _ = writeln!(text, "and {more} more");
    }
    text
}

fn around(outcome: &Outcome, violation: &Violation, text: &mut String) {
    let history = &outcome.history;
    let ms = |time| millis_since_start(history, time);
    let _ = writeln!(text, "\nVIOLATION at {:.3} ms: {}", ms(violation.at), violation.rule.name());
    let _ = writeln!(text, "  {}", violation.text);

    let lines = lines_around(history, violation);
    // If there are too many lines, show those around the violation.
    let first = lines.partition_point(|(at, _)| *at < violation.at).saturating_sub(LINES / 2);
    for (at, line) in lines.iter().skip(first).take(LINES) {
        let _ = writeln!(text, "  {:>12.3}  {line}", ms(*at));
    }
}

/// Describes the events around a violation, sorted by time.
fn lines_around(history: &History, violation: &Violation) -> Vec<(u64, String)> {
    let ms = |time| millis_since_start(history, time);
    let from = violation.at.saturating_sub(AROUND);
    let until = violation.at + AROUND;
    let mut lines = Vec::new();

    for span in &history.faults {
        if span.from <= until && from <= span.until {
            let line = format!(
                "fault {:?} from {:.3} to {:.3}",
                span.fault,
                ms(span.from),
                ms(span.until)
            );
            lines.push((span.from, line));
        }
    }

    for loss in &history.losses {
        // A data loss matters for one lease length.
        if loss.from <= until && from.saturating_sub(millis(2_000)) <= loss.until {
            let line = format!("loss from {:.3} to {:.3}", ms(loss.from), ms(loss.until));
            lines.push((loss.from, line));
        }
    }

    for section in &history.sections {
        let of_it = violation.key == Some(section.key);
        if of_it && section.begin <= until && from <= section.relies_until() {
            lines.push((section.begin, describe(history, section)));
        }
    }

    lines.sort();
    lines
}

fn millis_since_start(history: &History, time: u64) -> f64 {
    time.saturating_sub(history.began) as f64 / 1e6
}
