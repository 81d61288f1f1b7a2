//! The recipe "A leader inside a service", followed by its tests.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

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

    /// Spawn this at startup.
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

    /// Call this on SIGTERM. Returns the number of interrupted sections.
    async fn stop(&self) -> usize {
        self.is_stopping.send_replace(true);
        self.locks.drain(Duration::from_secs(25)).await
    }
}

async fn run_job(_token: FencingToken) -> std::io::Result<()> {
    sleep(Duration::from_secs(3)).await; // your work, whose writes carry the token
    Ok(())
}

mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::common::{
        simulated::{ms, simulated},
        store::TestStore,
        timing::{acquisition, round_trip, warm_manager},
    };

    simulated! {
        [memory, redis]: leader_stops_between_jobs;
    }

    /// The first job runs from 5 s to 8 s.
    async fn leader_stops_between_jobs(store: TestStore) {
        for (stop_at, rest_of_job) in [(ms(6000), ms(2000)), (ms(9000), ms(0))] {
            let service = Service::new(warm_manager(&store).await);
            let campaign = tokio::spawn(Arc::clone(&service).campaign());
            sleep(acquisition(&store) + stop_at).await;

            let start = Instant::now();
            assert_eq!(service.stop().await, 0);

            assert_eq!(start.elapsed(), rest_of_job + round_trip(&store));
            assert_eq!(store.records(), 0);
            assert!(matches!(campaign.await, Ok(Err(LockError::ShutDown))));
        }
    }

    #[test]
    fn manual_shows_the_tested_code() {
        let (_, code) = include_str!("leader.rs").split_once("\n\n").expect("it has a header");
        let (recipe, _) = code.split_once("\nmod tests").expect("it has tests");

        assert!(include_str!("../../../../docs/recipes.md").contains(recipe));
    }
}
