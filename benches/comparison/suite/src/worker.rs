//! The worker processes of a run. Each is this program, started with the argument `worker`.

use std::time::Duration;

use child_process::Child;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::{
    Error,
    implementation::Kind,
    outcome::Outcome,
    sale,
    task::{self, Task},
};

/// The hidden subcommand.
pub(crate) const ARGUMENT: &str = "worker";

/// Only a run in which a caller hangs reaches this timeout.
const REPORT_TIMEOUT: Duration = Duration::from_mins(3);

/// A worker's assignment.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) kind: Kind,
    pub(crate) flavour: Flavour,
    pub(crate) url: String,
    /// The URI of MongoDB, for a sale.
    pub(crate) mongodb: Option<String>,
    /// Gives each run its own keys.
    pub(crate) run: u64,
    pub(crate) task: Task,
}

/// The kind of runtime that a worker uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Flavour {
    CurrentThread,
    MultiThread,
}

impl Flavour {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::CurrentThread => "current_thread",
            Self::MultiThread => "multi_thread",
        }
    }
}

/// What a worker reports: first that it is ready, then the outcome.
pub(crate) type Message = Option<Outcome>;

/// Starts a worker, and waits until it is ready. Any message to the worker then starts its task.
pub(crate) async fn start(job: &Job) -> Result<Child<Message>, Error> {
    let mut worker = Child::start(&[ARGUMENT], job)?;
    next(&mut worker).await?;
    Ok(worker)
}

pub(crate) async fn outcome(worker: &mut Child<Message>) -> Result<Outcome, Error> {
    next(worker).await?.ok_or_else(|| "a worker was ready twice".into())
}

async fn next(worker: &mut Child<Message>) -> Result<Message, Error> {
    match tokio::time::timeout(REPORT_TIMEOUT, worker.next()).await {
        Ok(message) => message?.ok_or_else(|| "a worker exited early".into()),
        Err(_) => Err(format!("a worker sent no report for {REPORT_TIMEOUT:?}").into()),
    }
}

/// The main function of a worker process.
pub(crate) fn main() -> Result<(), Error> {
    let (job, start_signal): (Job, _) = child_process::accept()?;
    let mut runtime = match job.flavour {
        Flavour::CurrentThread => tokio::runtime::Builder::new_current_thread(),
        Flavour::MultiThread => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = runtime.enable_all().build()?;
    // Run in a task, as an application would. On the multi-threaded runtime, `block_on` does not
    // run its future on a worker thread.
    let outcome = runtime.block_on(runtime.spawn(work(job, start_signal)));
    // The remaining tasks need not finish, and those of the MongoDB driver can panic in a shutdown.
    std::mem::forget(runtime);
    Ok(child_process::report(&Some(outcome??))?)
}

async fn work(job: Job, mut start_signal: UnboundedReceiver<()>) -> Result<Outcome, Error> {
    let Job { kind, url, mongodb, run, task, .. } = job;
    if let (Task::Sell(part), Kind::Sale(strategy), Some(mongodb)) = (&task, kind, mongodb) {
        sale::serve(strategy, *part, &url, &mongodb, start_signal).await?;
        return Err("the sale has no item left".into());
    }

    let prepared = task::prepare(task, kind, run, &url).await?;
    child_process::report(&None::<Outcome>)?;
    start_signal.recv().await;
    prepared.start().await
}
