//! Single flight: one caller computes, the others get its result, and none hangs when it fails.

mod crowds;
mod deadlines;
mod encoding;
mod failures;
mod invalidate;
mod keep;
mod nested;
mod outages;
mod processes;
mod record;
mod repeatable;
mod sharing;
mod sizes;
mod stale;
mod start;
mod stores;
mod versions;

use std::{
    future::pending,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cache_lock::{
    LockManager, SingleFlight, SingleFlightError,
    single_flight::{Failures, Kind, Local, Recorded},
};
use tokio::{sync::Semaphore, task::JoinSet};

use crate::common::{poll::assert_pending, store::PATIENT};

const HOUR: Duration = Duration::from_hours(1);

const LOCKED: SingleFlight = SingleFlight::new().lock(PATIENT);
const LOCAL: SingleFlight<Local> = LOCKED.local();
const RECORDED: SingleFlight<Recorded> = LOCKED.record(HOUR);

/// The error of a failed computation, with its sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Failed(usize);

type Outcome = Result<usize, SingleFlightError<Failed>>;

/// Counts computations, and holds each one until the test lets it continue.
#[derive(Clone, Debug)]
struct Work {
    begun: Arc<AtomicUsize>,
    go: Arc<Semaphore>,
    /// The number of computations that fail before one succeeds.
    failures: usize,
}

impl Work {
    /// Computations that wait for [`let_go`](Self::let_go).
    fn that_waits() -> Self {
        Self { begun: Arc::default(), go: Arc::new(Semaphore::new(0)), failures: 0 }
    }

    /// Computations that succeed at once.
    fn that_is_done() -> Self {
        let work = Self::that_waits();
        work.let_go();
        work
    }

    fn failing(mut self, failures: usize) -> Self {
        self.failures = failures;
        self
    }

    fn let_go(&self) {
        self.go.add_permits(Semaphore::MAX_PERMITS / 2);
    }

    fn begun(&self) -> usize {
        self.begun.load(Ordering::SeqCst)
    }

    /// Returns the computation's sequence number, counted from 1.
    async fn compute(&self) -> Result<usize, Failed> {
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let _permit = self.go.acquire().await.expect("it stays open");
        if number <= self.failures { Err(Failed(number)) } else { Ok(number) }
    }
}

/// Runs a single flight on the key `room`.
async fn call<K, P>(locks: LockManager, options: SingleFlight<K, P>, work: Work) -> Outcome
where
    K: Kind<usize>,
    P: Failures<Failed>,
{
    locks.single_flight("room", &options, || async { work.compute().await }).await
}

type Calling = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Starts a call and polls it once, so that it has made its request.
fn calling<K, P>(locks: &LockManager, options: SingleFlight<K, P>, work: &Work) -> Calling
where
    K: Kind<usize> + Send + Sync + 'static,
    P: Failures<Failed> + Send + Sync + 'static,
{
    let mut calling: Calling = Box::pin(call(locks.clone(), options, work.clone()));
    assert_pending(&mut calling);
    calling
}

/// Runs calls to completion, each in its own task. A call that panics yields `None`.
async fn all(calls: impl IntoIterator<Item = Calling>) -> Vec<Option<Outcome>> {
    let mut tasks = JoinSet::new();
    for calling in calls {
        tasks.spawn(calling);
    }
    let mut outcomes = Vec::new();
    while let Some(outcome) = tasks.join_next().await {
        outcomes.push(outcome.ok());
    }
    outcomes
}

/// The values of the successful calls and the sequence numbers of the failed ones, each sorted.
fn sorted(outcomes: &[Option<Outcome>]) -> (Vec<usize>, Vec<usize>) {
    let (mut values, mut errors) = (Vec::new(), Vec::new());
    for outcome in outcomes {
        match outcome {
            Some(Ok(value)) => values.push(*value),
            Some(Err(SingleFlightError::Compute(Failed(number)))) => errors.push(*number),
            other => panic!("{other:?}"),
        }
    }
    values.sort_unstable();
    errors.sort_unstable();
    (values, errors)
}

fn is_contended(outcome: &Outcome) -> bool {
    matches!(outcome, Err(SingleFlightError::Lock(error)) if error.is_contended())
}

async fn never<T>() -> T {
    pending().await
}

/// Not a test: the entry point of the child processes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by the other tests as another process"]
async fn child() {
    processes::act().await;
}
