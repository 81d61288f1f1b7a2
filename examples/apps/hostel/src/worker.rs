//! A process that serves students, for `--processes`.

use example_support::{ServerUrl, locks_on, mongodb_at};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::Error;
use crate::hostel::{Hostel, Reached, Step};
use crate::provider::{FaultyProvider, MongoProvider};
use crate::settle::Settled;
use crate::store::MongoStore;
use crate::visits::{self, Plan, Response, Visit};

/// The job that the parent sends to a worker.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) plan: Plan,
    pub(crate) visits: Vec<Visit>,
    pub(crate) redis: ServerUrl,
    pub(crate) mongodb: ServerUrl,
    pub(crate) database: String,
    /// Differs for each process, so that they do not all draw the same faults.
    pub(crate) fault_seed: u64,
    /// Aborts the process as soon as a call completes this step.
    pub(crate) crash_after: Option<Step>,
}

/// A message from a worker to the parent.
#[derive(Serialize, Deserialize)]
pub(crate) enum Message {
    /// A visit has finished.
    Response(Response),
    /// The payments that the worker settled at startup.
    Recovered { captured: u64, refunded: u64 },
}

/// Runs this process as a worker.
///
/// # Errors
/// When communication with a server or the parent fails.
pub async fn work() -> Result<(), Error> {
    let (job, _orders) = child_process::accept::<Job, ()>()?;
    let (locks, mongodb) = tokio::try_join!(locks_on(&job.redis), mongodb_at(&job.mongodb))?;

    let database = mongodb.database(&job.database);
    let provider = MongoProvider::new(&database);
    let hostel = Hostel {
        name: job.database,
        locks: locks.clone(),
        store: MongoStore::open(&database).await?,
        provider: FaultyProvider::new(provider, job.plan.faults(), job.fault_seed),
        steps: job.crash_after.map(crash_after),
    };

    // Visits need not wait for the recovery: each call settles the open payments of its own
    // student.
    let recovering = async {
        let Settled { captured, refunded } = hostel.recover().await?.settled;
        child_process::report(&Message::Recovered { captured, refunded })?;
        Ok::<_, Error>(())
    };

    let (responses, mut receiver) = mpsc::unbounded_channel();
    let serving = async {
        visits::serve(&hostel, job.plan, job.visits, &responses).await;
        drop(responses);
        Ok(())
    };

    let reporting = async {
        while let Some(response) = receiver.recv().await {
            child_process::report(&Message::Response(response))?;
        }
        Ok(())
    };

    tokio::try_join!(recovering, serving, reporting)?;
    locks.shutdown().await;
    Ok(())
}

/// Returns a channel for the steps of calls, whose receiver aborts the process when a call reports
/// `step`.
fn crash_after(step: Step) -> mpsc::UnboundedSender<Reached> {
    let (steps, mut reached) = mpsc::unbounded_channel::<Reached>();
    tokio::spawn(async move {
        while let Some(done) = reached.recv().await {
            if done.step == step {
                // No destructor runs and nothing is flushed, as with kill -9.
                std::process::abort();
            }
            let _ = done.resume.send(());
        }
    });
    steps
}
