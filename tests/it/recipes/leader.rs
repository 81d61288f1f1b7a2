//! The recipe "A leader inside a service", followed by its tests.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use anyhow::anyhow;
use cache_lock::{FencingToken, LockError, LockGuard, LockManager, LockOptions};
use tokio::{sync::watch, time::sleep};

struct Service {
    locks: LockManager,
    is_stopping: watch::Sender<bool>,
}

impl Service {
    fn new(locks: LockManager) -> Arc<Self> {
        Arc::new(Self { locks, is_stopping: watch::Sender::new(false) })
    }

    /// Runs until `terminate` completes, as on SIGTERM. If it fails, let the process exit.
    async fn serve(self: Arc<Self>, terminate: impl Future<Output = ()>) -> anyhow::Result<()> {
        let campaign = tokio::spawn(Arc::clone(&self).campaign());

        let outcome = tokio::select! {
            biased;
            // A panic in a job ends the task, and this process would never lead again.
            ended = campaign => Err(anyhow!("the campaign has ended: {ended:?}")),
            () = terminate => Ok(()),
        };

        self.is_stopping.send_replace(true);
        self.locks.drain(Duration::from_secs(25)).await;
        outcome
    }

    async fn campaign(self: Arc<Self>) -> Result<(), LockError> {
        // The term must own what it uses, or a spawn fails with "`Send` is not general enough".
        let service = Arc::clone(&self);
        let term = async move |lock: &LockGuard| {
            if let Err(error) = service.dispatch(lock.token()).await {
                eprintln!("stepping down: {error}");
            }
            ControlFlow::Break(())
        };

        loop {
            self.locks.lead("scheduler", &LockOptions::new(), term.clone()).await?;
            // The lock is free during this pause, so a healthy process can take over.
            sleep(Duration::from_secs(1)).await;
        }
    }

    async fn dispatch(&self, token: FencingToken) -> std::io::Result<()> {
        let mut is_stopping = self.is_stopping.subscribe();

        loop {
            tokio::select! {
                biased;
                _ = is_stopping.wait_for(|is_stopping| *is_stopping) => return Ok(()),
                () = sleep(Duration::from_secs(5)) => {} // until the next job is due
            }

            // Outside the `select!`, so that a stop does not cancel the job.
            run_job(token).await?;
        }
    }
}

async fn run_job(token: FencingToken) -> std::io::Result<()> {
    tests::run_job(token).await;
    Ok(())
}

mod tests {
    use std::{cell::RefCell, future::pending};

    use anyhow::ensure;
    use tokio::time::Instant;

    use super::*;
    use crate::{
        common::{
            simulated::{ms, simulated},
            store::TestStore,
            timing::{acquisition, round_trip, warm_manager},
        },
        recipes::{
            assert_is_in_manual,
            sweep::{Fleet, fail_each_request},
        },
    };

    simulated! {
        [memory, redis]: leader_stops_between_jobs, panic_in_a_job_ends_the_service;
    }

    const JOB: Duration = ms(3000);

    #[derive(Default)]
    struct Jobs {
        panics: bool,
        /// When each job began, and its token.
        begun: Vec<(Instant, FencingToken)>,
        finished: usize,
    }

    thread_local! {
        /// A simulation runs all processes on its own thread.
        static JOBS: RefCell<Jobs> = RefCell::default();
    }

    pub(super) async fn run_job(token: FencingToken) {
        assert!(!JOBS.with_borrow(|jobs| jobs.panics), "as the test wants it");

        JOBS.with_borrow_mut(|jobs| jobs.begun.push((Instant::now(), token)));
        sleep(JOB).await;
        JOBS.with_borrow_mut(|jobs| jobs.finished += 1);
    }

    /// The first job runs from 5 s to 8 s.
    async fn leader_stops_between_jobs(store: TestStore) {
        for (stop_at, rest_of_job) in [(ms(6000), ms(2000)), (ms(9000), ms(0))] {
            let service = Service::new(warm_manager(&store).await);
            let stop = Instant::now() + acquisition(&store) + stop_at;

            service.serve(tokio::time::sleep_until(stop)).await.expect("no job panics");

            assert_eq!(stop.elapsed(), rest_of_job + round_trip(&store));
            assert_eq!(store.records(), 0);
            assert_eq!(JOBS.take().finished, 1);
        }
    }

    async fn panic_in_a_job_ends_the_service(store: TestStore) {
        JOBS.set(Jobs { panics: true, ..Jobs::default() });
        let service = Service::new(store.manager().await);

        let error = service.serve(pending()).await.expect_err("its job panics");

        assert!(error.to_string().contains("as the test wants it"), "{error}");
        assert_eq!(store.records(), 0);
    }

    /// The first process stops during its first job, and the second one takes over within a lease.
    #[cfg(feature = "heavy")]
    #[test]
    fn one_process_leads_whichever_request_fails() {
        fail_each_request(async |fleet: &Fleet| {
            JOBS.take();
            let process = async |number: usize, start, lifetime| {
                sleep(ms(start)).await;
                let service = Service::new(fleet.processes[number].clone());
                let outcome = service.serve(sleep(ms(lifetime))).await;
                fleet.exit(number);
                outcome
            };

            let takes_over_by = Instant::now() + ms(8000);
            tokio::try_join!(biased; process(0, 0, 6000), process(1, 100, 25_000))?;

            let Jobs { begun, finished, .. } = JOBS.take();
            let is_in_turn = begun
                .is_sorted_by(|earlier, later| earlier.0 + JOB <= later.0 && earlier.1 <= later.1);
            ensure!(is_in_turn, "the jobs are {begun:?}");
            ensure!(finished == begun.len(), "a job was interrupted");
            ensure!(begun.iter().any(|(at, _)| *at > takes_over_by), "no process took over");
            Ok(())
        });
    }

    #[test]
    fn manual_shows_the_tested_code() {
        assert_is_in_manual(include_str!("leader.rs"), "\nasync fn run_job");
    }
}
