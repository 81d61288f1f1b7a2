//! Whether a connection stands still because its runtime is blocked, or because the server is slow.

use std::time::Duration;

use tokio::runtime::Handle;

use super::{RedisCore, RedisStore};
use crate::util::clock::Instant;

/// The last look at the server over the driver's connection: when it was, and whether it was answered.
pub(super) type Probe = tokio::sync::Mutex<Option<(Instant, bool)>>;

impl RedisStore {
    /// Waits until a runtime's connection has brought no answer for `patience` though the server
    /// answers over the driver's. For the driver. `awaits_grant`: the request asks for a lock.
    pub(crate) async fn stalled(&self, runtime: &Handle, patience: Duration, awaits_grant: bool) {
        let RedisCore { connections, driver, replicas, attempt, .. } = &*self.inner;
        // A grant that is being confirmed has its answer, and waits for the replicas.
        let confirmation =
            if awaits_grant && replicas.is_some() { *attempt / 2 } else { Duration::ZERO };
        let answered = || {
            let connection = connections.current(runtime)?;
            Some((connection.number, connection.window.answered()))
        };
        loop {
            let before = answered();
            // On a distant server an answer takes as long as that.
            let usual = connections.current(runtime).map_or(Duration::ZERO, |c| c.window.latency());
            let start = Instant::now();
            driver.sleep_until(start + patience.max(usual * 2) + confirmation).await;
            if answered() == before && self.answers_since(start).await && answered() == before {
                return;
            }
        }
    }

    /// Whether the server answers a request that was sent after `start`. All callers share one request.
    async fn answers_since(&self, start: Instant) -> bool {
        let mut last = self.inner.probe.lock().await;
        if let Some((at, answered)) = *last
            && start <= at
        {
            return answered;
        }
        let at = Instant::now();
        let give_up = self.attempt_end();
        // The extension of no lease: a script that every user of locks may run.
        let answered = self.extend(&[], give_up, |_| (), give_up).await.is_ok();
        *last = Some((at, answered));
        answered
    }
}
