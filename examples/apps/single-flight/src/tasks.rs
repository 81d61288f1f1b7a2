//! The tasks of one process, which all start at the same time.

use std::ops::Range;
use std::time::Instant;

use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use crate::database::Database;
use crate::startup::{Process, StartError};

/// A task gives up after this many failures.
const TRIES: u32 = 10;

/// The outcome of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// Microseconds from the common start to the end of this task.
    pub wait_us: u64,
    /// The errors that the task encountered, which come from its own failed migration attempts.
    pub errors: Vec<String>,
    /// Whether the task wrote its booking.
    pub ok: bool,
}

/// Starts all tasks of a process at once, and waits for them.
pub async fn run<D: Database>(process: &Process<D>, tasks: Range<u32>) -> Vec<Served> {
    let started = Instant::now();
    let mut running = JoinSet::new();
    for task in tasks {
        let process = process.clone();
        running.spawn(async move {
            let (errors, ok) = serve(&process, task).await;
            let wait_us = started.elapsed().as_micros().try_into().unwrap_or(u64::MAX);
            let errors = errors.iter().map(StartError::to_string).collect();
            Served { wait_us, errors, ok }
        });
    }
    running.join_all().await
}

/// Runs a task, and retries if its own attempt fails, as it would after an error from any other
/// service.
async fn serve<D: Database>(process: &Process<D>, task: u32) -> (Vec<StartError>, bool) {
    let mut errors = Vec::new();
    for _ in 0..TRIES {
        match process.start(task).await {
            Ok(()) => return (errors, true),
            Err(error) => errors.push(error),
        }
    }
    (errors, false)
}
