//! Measures what each workload costs on simulated time, so that a change of behaviour shows in a
//! diff of `costs.txt`.
//!
//! Each row runs one workload in one set-up and under one condition, against servers of its own.
//!
//! | column | meaning |
//! |---|---|
//! | `sections` | bodies that ran to their end |
//! | `calls` | calls that succeeded, which in a group or a flight can share one section |
//! | `requests` | Redis commands for each section, including handshakes and pings |
//! | `longest` | the longest call in milliseconds, with its wait, body and release, even if it fails |
//! | `share` | the percentage of `calls` made by the living manager that made the fewest |
//! | `resumed` | milliseconds from the end of the fault, or from the death, to the next section |
//! | `errors` | the calls that failed, by the variant of their error |
//!
//! The rows `load-..` have clients that wait 1 s for bodies of 20 ms. Their `served` is the share of
//! the key's capacity, or below it of the clients, that got a result in time.

mod clients;
mod process;
mod row;
mod tally;
mod workloads;

use std::io::{self, Write};
use std::thread;

use self::row::Row;
use crate::seed::simulate;

/// Prints the rows whose names contain all of `words`.
pub(crate) fn print(words: &[String], seed: u64, threads: usize) -> io::Result<()> {
    let mut rows = Row::all();
    rows.retain(|row| words.iter().all(|word| row.name().contains(word)));
    if rows.is_empty() {
        return Err(io::Error::other("no row contains all of these words"));
    }

    let mut output = io::stdout().lock();
    writeln!(output, "{:40} sections calls requests longest share resumed errors", "row")?;

    for batch in rows.chunks(threads) {
        let start = |&row: &Row| thread::spawn(move || simulate(seed, row.measure()));
        let running: Vec<_> = batch.iter().map(start).collect();

        for (row, thread) in batch.iter().zip(running) {
            let figures = thread.join().expect("the row does not panic");
            writeln!(output, "{:40} {figures}", row.name())?;
        }
    }

    Ok(())
}
