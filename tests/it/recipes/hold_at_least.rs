//! A job with `skip_if_locked` and `hold_at_least` runs once in its period.

#![cfg(feature = "heavy")]

use std::cell::Cell;

use anyhow::{Result, ensure};
use cache_lock::{LockError, LockManager, cache_lock};
use tokio::time::{sleep, timeout};

use super::sweep::{Fleet, fail_each_request};
use crate::common::simulated::ms;

#[cache_lock(prefix = "report", key = "", skip_if_locked, hold_at_least = "10m", with = locks)]
async fn report(locks: &LockManager, runs: &Cell<u32>) -> Result<Option<()>, LockError> {
    runs.set(runs.get() + 1);
    sleep(ms(500)).await;
    Ok(Some(()))
}

#[cache_lock(prefix = "report", keys = [1, 2], skip_if_locked, hold_at_least = "10m", with = locks)]
async fn two_reports(locks: &LockManager, runs: &Cell<u32>) -> Result<Option<()>, LockError> {
    runs.set(runs.get() + 1);
    sleep(ms(500)).await;
    Ok(Some(()))
}

/// The first process exits after `first`. The second one tries the job while it runs, and until
/// the first one's lease has long ended.
async fn runs_once(
    fleet: &Fleet,
    job: impl AsyncFn(&LockManager, &Cell<u32>) -> Result<Option<()>, LockError>,
    first: impl AsyncFn(&LockManager, &Cell<u32>),
) -> Result<()> {
    let [here, there] = &fleet.processes;
    let runs = Cell::new(0);

    let exiting = async {
        first(here, &runs).await;
        fleet.exit(0);
    };
    let retrying = async {
        for pause in [100, 6000, 12_000] {
            sleep(ms(pause)).await;
            // A call that fails has not run the job.
            drop(job(there, &runs).await);
        }
    };
    tokio::join!(biased; exiting, retrying);

    ensure!(runs.get() == 1, "{} runs", runs.get());
    Ok(())
}

#[test]
fn job_runs_once_if_its_process_exits() {
    fail_each_request(async |fleet| {
        runs_once(fleet, report, async |locks, runs| drop(report(locks, runs).await)).await
    });
}

#[test]
fn job_with_several_locks_runs_once_if_its_process_exits() {
    let first = async |locks: &_, runs: &_| drop(two_reports(locks, runs).await);

    fail_each_request(async |fleet| runs_once(fleet, two_reports, first).await);
}

/// A cancelled call releases its lock in the background.
#[test]
fn cancelled_job_runs_once_if_its_process_drains() {
    let first = async |locks: &LockManager, runs: &_| {
        drop(timeout(ms(300), report(locks, runs)).await);
        locks.drain(ms(25_000)).await;
    };

    fail_each_request(async |fleet| runs_once(fleet, report, first).await);
}
