//! The timeline: faults above, sections and lost leases below.

use std::{collections::BTreeMap, fmt::Write};

use super::table::kind_of;
use crate::{history::History, lab::Outcome, schedule::Schedule};

const WIDTH: f64 = 1_200.0;
const LEFT: f64 = 120.0;
const ROW: f64 = 14.0;
const BARS: f64 = 60.0;
/// The run is divided into this many intervals, and sections are counted per interval.
const PARTS: usize = 300;

pub(crate) fn timeline(schedule: &Schedule, outcome: &Outcome) -> String {
    let history = &outcome.history;
    let mut body = String::new();

    let mut y = draw_faults(&mut body, history, 30.0);
    let processes = history.sections.iter().map(|section| section.process).max().unwrap_or(0);
    for process in 0..=processes {
        y += 10.0;
        draw_process(&mut body, history, process, y);
        y += BARS;
    }

    for violation in &outcome.violations {
        let at = x(history, violation.at);
        let _ = write!(body, r##"<path d="M{at:.1} 20V{y:.1}" stroke="#e00000"/>"##);
    }

    let title = format!(
        "{}, seed {}: {} sections, {} faults, {} violations; {:.0} s. Dots are lost leases.",
        schedule.store,
        schedule.seed,
        history.sections.len(),
        history.faults.len(),
        outcome.violations.len(),
        length(history) / 1e9
    );

    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="10"><rect width="100%" height="100%" fill="#ffffff"/><text x="10" y="15" font-size="12">{title}</text>{body}</svg>"##,
        height = y + 10.0
    )
}

/// Draws a row for each kind of fault, from `y` downwards. Returns where the rows end.
fn draw_faults(body: &mut String, history: &History, mut y: f64) -> f64 {
    let mut rows: BTreeMap<String, Vec<(u64, u64)>> = BTreeMap::new();
    for span in &history.faults {
        let row = rows.entry(kind_of(&format!("{:?}", span.fault))).or_default();
        row.push((span.from, span.until));
    }

    for (name, spans) in rows {
        label(body, y, &name);
        for (from, until) in spans {
            let left = x(history, from);
            let width = (x(history, until) - left).max(1.5);
            rectangle(body, left, y, width, ROW - 4.0, "#d08030");
        }
        y += ROW;
    }
    y
}

/// Draws the sections of a process as bars, and its lost leases as dots.
fn draw_process(body: &mut String, history: &History, process: u16, y: f64) {
    let of_process = || history.sections.iter().filter(move |section| section.process == process);
    label(body, y + BARS / 2.0, &format!("process {process}"));

    let mut counts = [0_usize; PARTS];
    for section in of_process() {
        let part = fraction(history, section.begin) * PARTS as f64;
        counts[(part as usize).min(PARTS - 1)] += 1;
    }

    let most = counts.iter().copied().max().unwrap_or(0).max(1);
    let width = (WIDTH - LEFT) / PARTS as f64;
    for (part, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        let height = *count as f64 / most as f64 * BARS;
        let left = LEFT + part as f64 * width;
        rectangle(body, left, y + BARS - height, width, height, "#4070b0");
    }

    for section in of_process().filter(|section| section.lost) {
        let at = x(history, section.end.unwrap_or(section.valid_until));
        let _ = write!(body, r##"<circle cx="{at:.1}" cy="{y:.1}" r="1.5" fill="#802080"/>"##);
    }
}

/// The length of the run in nanoseconds.
fn length(history: &History) -> f64 {
    (history.ended - history.began).max(1) as f64
}

/// The fraction of the run that has passed at `time`.
fn fraction(history: &History, time: u64) -> f64 {
    time.saturating_sub(history.began) as f64 / length(history)
}

fn x(history: &History, time: u64) -> f64 {
    LEFT + fraction(history, time) * (WIDTH - LEFT)
}

fn label(body: &mut String, y: f64, text: &str) {
    let _ = write!(body, r#"<text x="10" y="{:.1}">{text}</text>"#, y + 9.0);
}

fn rectangle(body: &mut String, x: f64, y: f64, width: f64, height: f64, color: &str) {
    let _ = write!(
        body,
        r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{color}"/>"#
    );
}
