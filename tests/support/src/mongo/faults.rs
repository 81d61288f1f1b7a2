//! Fails each MongoDB write of an operation in turn.
//!
//! A test describes one trial: a setup, the operation under test, and the calls that follow it. A
//! first run without a fault counts the operation's writes. Each further run resets the connection
//! of one write, and of the driver's retry. That write is then dropped, applied at once, or applied
//! after some of the later requests. A commit is also tried with each of its retries reset.
//!
//! By default a late write is tried at a sample of the positions. `EACH_LATE_WRITE=1` tries all.

use std::{
    collections::BTreeSet,
    env,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tokio::{sync::Semaphore, task::JoinSet, time::timeout};

use super::{
    MongoServer,
    failed_write::{Arrival, FailedWrite, Fault, Resets, Seen},
};

const COMMIT: &str = "commitTransaction";

/// The examples create their own item 1.
static NEXT_NUMBER: AtomicU32 = AtomicU32::new(2);

/// One run of a test, with at most one failed write.
#[derive(Clone, Debug)]
pub struct Trial {
    number: u32,
    write: Arc<FailedWrite>,
}

impl Trial {
    /// A number above 1 that no other trial has, for the IDs of its documents.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.number
    }

    /// The connection string that all clients of the trial must use.
    #[must_use]
    pub fn uri(&self) -> String {
        self.write.proxy.uri()
    }

    /// Runs the operation whose writes fail.
    pub async fn disturb<T>(&self, operation: impl Future<Output = T>) -> T {
        self.write.set_armed(true);
        let outcome = operation.await;
        self.write.set_armed(false);

        outcome
    }

    /// Like [`disturb`](Self::disturb), for an operation with a transaction. If its commit keeps
    /// failing, `end_lease` runs, and must make the operation fail.
    ///
    /// # Panics
    /// When the operation succeeds although its commit got no reply.
    pub async fn disturb_transaction<T, E>(
        &self,
        operation: impl Future<Output = Result<T, E>>,
        end_lease: impl Future,
    ) -> Result<T, E> {
        let mut operation = pin!(self.disturb(operation));
        while self.write.seen().reset_retries < 2 {
            if let Ok(outcome) = timeout(Duration::from_millis(5), &mut operation).await {
                return outcome;
            }
        }

        end_lease.await;
        let outcome = operation.await;
        assert!(outcome.is_err(), "the commit's outcome is unknown");

        outcome
    }

    /// Applies a late write that is still held back. Call it before the final recovery and audit.
    ///
    /// # Panics
    /// When the server cannot be reached.
    pub async fn deliver(&self) {
        let write = Arc::clone(&self.write);
        tokio::task::spawn_blocking(move || write.finish()).await.expect("the server replies");
    }
}

/// Runs `test` once for each way to fail a write, with `at_once` trials at a time.
///
/// # Panics
/// When a trial panics. The message lists the faults of all such trials.
pub async fn fail_each_write<T, F>(mongo: &MongoServer, at_once: usize, test: T)
where
    T: Fn(Trial) -> F,
    F: Future<Output = ()> + Send + 'static,
{
    let turns = Arc::new(Semaphore::new(at_once));
    let mut trials = Trials { port: mongo.port(), turns, test, started: 0, failures: Vec::new() };

    let control = trials.run([None]).await;
    assert!(trials.failures.is_empty(), "without a fault: {:?}", trials.failures);
    let writes = control[0].1.writes;
    assert!(writes > 0, "the operation writes nothing");

    let first = (0..writes).flat_map(|write| at_extremes(write, Resets::FirstRetry));
    let mut results = trials.run(first).await;

    let commits = results.iter().filter(|(_, seen)| seen.failed.as_deref() == Some(COMMIT));
    let commits = BTreeSet::from_iter(commits.filter_map(|(fault, _)| Some(fault.as_ref()?.write)));
    let unknown = commits.into_iter().flat_map(|write| at_extremes(write, Resets::EachRetry));
    results.extend(trials.run(unknown).await);

    let mut late = Vec::new();
    for (tried, seen) in results {
        if let Some(fault @ Fault { arrival: Arrival::Last, .. }) = tried {
            let positions = (1..seen.later_requests).filter(|position| is_tried(*position));
            let arrivals = positions.map(Arrival::After);
            late.extend(arrivals.map(|arrival| Some(Fault { arrival, ..fault })));
        }
    }
    trials.run(late).await;

    let Trials { started, failures, .. } = trials;
    println!("{writes} writes, {started} trials");
    assert!(failures.is_empty(), "of {started} trials, these failed:\n{}", failures.join("\n"));
}

fn at_extremes(write: usize, resets: Resets) -> [Option<Fault>; 3] {
    let arrivals = [Arrival::Never, Arrival::After(0), Arrival::Last];
    arrivals.map(|arrival| Some(Fault { write, arrival, resets }))
}

fn is_tried(position: usize) -> bool {
    [1, 3, 8].contains(&position) || env::var_os("EACH_LATE_WRITE").is_some()
}

struct Trials<T> {
    port: u16,
    turns: Arc<Semaphore>,
    test: T,
    started: u32,
    failures: Vec<String>,
}

impl<T: Fn(Trial) -> F, F: Future<Output = ()> + Send + 'static> Trials<T> {
    async fn run(
        &mut self,
        faults: impl IntoIterator<Item = Option<Fault>>,
    ) -> Vec<(Option<Fault>, Seen)> {
        let mut running = JoinSet::new();
        for fault in faults {
            let turn = Arc::clone(&self.turns).acquire_owned().await.expect("it is open");
            self.started += 1;

            let write = Arc::new(FailedWrite::start(self.port, fault));
            let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
            let trial = Trial { number, write: Arc::clone(&write) };
            let test = tokio::spawn((self.test)(trial));

            running.spawn(async move {
                let outcome = test.await;
                drop(turn);
                (fault, write.seen(), outcome)
            });
        }

        let mut results = Vec::new();
        for (fault, seen, outcome) in running.join_all().await {
            let name = seen.failed.as_deref().unwrap_or("no write");
            match outcome {
                Err(panic) => self.failures.push(format!("{fault:?}, {name}: {panic}")),
                Ok(()) => assert_eq!(seen.failed.is_some(), fault.is_some(), "{fault:?}"),
            }
            results.push((fault, seen));
        }

        results
    }
}
