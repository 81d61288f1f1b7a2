//! Clients that do not wait for each other, and give up.

use std::sync::Arc;
use std::time::Duration;

use cache_lock::{LockError, cache_lock, finish_bodies};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::process::{OPTIONS, Process};
use super::workloads::{Clients, Form, PERMITS, ms};

const DEADLINE: Duration = ms(1000);
const BURST_AT: Duration = ms(2000);

impl Process {
    /// Makes this manager's share of the calls, with exponential pauses between them. At full load,
    /// their mean is `pause`.
    pub(super) async fn serve(self: Arc<Self>, mut clients: Clients, pause: Duration) {
        let mean_pause = pause * 100 / clients.load;
        let started = Instant::now();
        let mut next = started;
        let mut calls = JoinSet::new();

        while self.tally().is_counting() {
            let burst =
                if next - started >= BURST_AT { std::mem::take(&mut clients.burst) } else { 0 };
            for _ in 0..=burst {
                calls.spawn(Arc::clone(&self).client(clients));
            }

            next += mean_pause.mul_f64(-(1.0 - fastrand::f64()).ln());
            sleep_until(next).await;
        }

        calls.join_all().await;
    }

    async fn client(self: Arc<Self>, clients: Clients) {
        self.tally().count_client();

        for _ in 0..clients.tries {
            let process = Arc::clone(&self);
            let call = self.locks.scope(async move {
                match clients.form {
                    Form::Delay => delayed(&process).await,
                    Form::Finish => finished(process).await,
                    Form::Wrapped => finish_bodies(async move { delayed(&process).await }).await,
                    Form::WrappedPermit => {
                        finish_bodies(async move { permitted(&process).await }).await
                    }
                    Form::Bounded => bounded(&process).await,
                }
            });

            let began = Instant::now();
            if let Ok(result) = timeout(DEADLINE, call).await {
                return self.tally().record_call(self.number, began.elapsed(), &result);
            }
        }
    }
}

#[cache_lock(prefix = "a", options = OPTIONS)]
async fn delayed(process: &Process) -> Result<(), LockError> {
    process.section().await;
    Ok(())
}

#[cache_lock(prefix = "a", options = OPTIONS, on_drop = "finish")]
async fn finished(process: Arc<Process>) -> Result<(), LockError> {
    process.section().await;
    Ok(())
}

#[cache_lock(prefix = "a", options = OPTIONS, permits = PERMITS)]
async fn permitted(process: &Process) -> Result<(), LockError> {
    process.section().await;
    Ok(())
}

#[cache_lock(prefix = "a", max_hold = "200ms")]
async fn bounded(process: &Process) -> Result<(), LockError> {
    process.section().await;
    Ok(())
}
