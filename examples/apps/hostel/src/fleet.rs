//! Starts, kills and replaces the worker processes of a run.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use child_process::Child;
use example_support::try_join_all;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::Error;
use crate::settle::Settled;
use crate::visits::{Response, Visit};
use crate::worker::{Job, Message};

/// Totals over the worker processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Fleet {
    /// Processes that were killed.
    pub(crate) killed: u64,
    /// Visits that were restarted because their process died.
    pub(crate) begun_again: u64,
    /// What the processes recovered when they started.
    pub(crate) recovered: Settled,
}

/// Spreads the visits of `job` over processes, and kills one process at each `kill_every` interval.
pub(crate) async fn race(
    job: &Job,
    processes: u32,
    kill_every: Option<Duration>,
    responses: &mpsc::UnboundedSender<Response>,
) -> Result<Fleet, Error> {
    let mut workers = Vec::new();
    let mut triggers = Vec::new();

    for index in 0..processes as usize {
        let visits = job.visits.iter().skip(index).step_by(processes as usize).cloned().collect();
        let (trigger, kill_requests) = mpsc::channel(1);
        triggers.push(trigger);

        let seed = job.fault_seed.wrapping_add(index as u64);
        let crash_after = job.crash_after.filter(|_| index == 0);
        let job = Job { visits, fault_seed: seed, crash_after, ..job.clone() };
        workers.push(keep_alive(job, kill_requests, responses.clone()));
    }

    let killing = async {
        let Some(pause) = kill_every else { return std::future::pending().await };
        let mut rng = job.plan.rng(u64::MAX);
        loop {
            tokio::time::sleep(pause).await;
            triggers.retain(|trigger| !trigger.is_closed());
            if let Some(trigger) = triggers.choose(&mut rng) {
                // If the channel is full, this process is already about to be killed.
                let _ = trigger.try_send(());
            }
        }
    };

    let serving = async {
        let mut fleet = Fleet::default();
        for Fleet { killed, begun_again, recovered } in try_join_all(workers).await? {
            fleet.killed += killed;
            fleet.begun_again += begun_again;
            fleet.recovered += recovered;
        }
        Ok(fleet)
    };

    tokio::select! {
        fleet = serving => fleet,
        () = killing => Ok(Fleet::default()),
    }
}

/// Runs a worker, and replaces it whenever it dies, until all of `job` is done.
///
/// If a worker dies before it has finished a visit, its successors are spared for twice as long as
/// it lived. Otherwise a run would never end when visits take longer than the time between kills.
async fn keep_alive(
    mut job: Job,
    mut kill_requests: mpsc::Receiver<()>,
    responses: mpsc::UnboundedSender<Response>,
) -> Result<Fleet, Error> {
    let mut fleet = Fleet::default();
    let mut left: BTreeMap<u32, Visit> =
        job.visits.drain(..).map(|visit| (visit.number, visit)).collect();
    let mut grace_period = Duration::ZERO;

    loop {
        job.visits = left.values().cloned().collect();
        let mut worker = Child::start(&["--worker"], &job)?;
        let started = Instant::now();
        let mut is_killed = false;

        loop {
            let kill_request = async {
                sleep_until(started + grace_period).await;
                kill_requests.recv().await
            };

            tokio::select! {
                message = worker.next() => match message? {
                    Some(Message::Response(response)) => {
                        left.remove(&response.number);
                        let _ = responses.send(response);
                    }
                    Some(Message::Recovered { captured, refunded }) => {
                        fleet.recovered += Settled { captured, refunded };
                    }
                    None => break,
                },
                Some(()) = kill_request, if !is_killed => {
                    worker.process.kill()?;
                    is_killed = true;
                    fleet.killed += 1;
                }
            }
        }

        if left.is_empty() {
            return Ok(fleet);
        }

        let has_crashed = job.crash_after.take().is_some();
        fleet.killed += u64::from(has_crashed && !is_killed);
        if !is_killed && !has_crashed {
            return Err(io::Error::other("it exited before all its students had a response").into());
        }

        if left.len() == job.visits.len() {
            grace_period = 2 * started.elapsed();
        }

        fleet.begun_again += left.len() as u64;
        for visit in left.values_mut() {
            // The killed process may have made calls for this student, and their responses are
            // lost.
            visit.alone = false;
        }
        job.fault_seed = job.plan.rng(job.fault_seed).random();
    }
}
