//! The processes of a fleet.

use std::io;
use std::ops::Range;

use child_process::Child;
use example_support::{ServerUrl, locks_on, mongodb_at};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::Error;
use crate::database::MongoDatabase;
use crate::startup::{Faults, Process};
use crate::tasks::{self, Served};

/// The job that the parent sends to a worker.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) number: u32,
    pub(crate) tasks: Range<u32>,
    pub(crate) faults: Faults,
    pub(crate) redis: ServerUrl,
    pub(crate) mongodb: ServerUrl,
    pub(crate) database: String,
    pub(crate) run: String,
}

/// A message from a worker to the parent.
#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    Ready,
    /// The migration is half way, and hangs.
    HalfWay,
    Served(Vec<Served>),
}

/// Starts a worker and waits until it is connected. Any message from the parent then starts its
/// tasks.
pub(crate) async fn start(job: Job) -> Result<Child<Message>, Error> {
    let mut worker = Child::start(&["--worker"], &job)?;
    match worker.next().await? {
        Some(_) => Ok(worker),
        None => Err(io::Error::other("it exited before it was ready").into()),
    }
}

/// Waits for the worker to exit, and kills it if it reports a half-done migration. Returns `None`
/// if it was killed.
pub(crate) async fn finish(mut worker: Child<Message>) -> Result<Option<Vec<Served>>, Error> {
    let mut served = None;
    while let Some(message) = worker.next().await? {
        match message {
            Message::Served(all) => served = Some(all),
            Message::HalfWay => worker.process.kill()?,
            Message::Ready => {}
        }
    }
    Ok(served)
}

/// Runs this process as a worker.
///
/// # Errors
/// When communication with a server or the parent fails.
pub async fn work() -> Result<(), Error> {
    let (job, mut start_signal) = child_process::accept::<Job, ()>()?;
    let (locks, mongo) = tokio::try_join!(locks_on(&job.redis), mongodb_at(&job.mongodb))?;
    let (half_way, mut is_half_way) = watch::channel(false);
    let database = MongoDatabase::new(mongo, &job.database);
    let Job { number, tasks, faults, run, .. } = job;
    let process = Process { number, locks, database, run, faults, half_way };

    child_process::report(&Message::Ready)?;
    start_signal.recv().await;
    // The tasks keep running until the parent reads this message and kills the process.
    tokio::spawn(async move {
        if is_half_way.wait_for(|half_way| *half_way).await.is_ok() {
            let _ = child_process::report(&Message::HalfWay);
        }
    });
    let served = tasks::run(&process, tasks).await;
    process.locks.shutdown().await;
    Ok(child_process::report(&Message::Served(served))?)
}
