//! rslock retries after a random pause of up to `retry_delay`, and sends a release after each
//! failed attempt, as Redlock requires. The default delay is 200 ms, and `acquire` retries for
//! ever.

use std::time::Duration;

use rslock::LockManager;

use super::{EXPIRE, Tuning, client, cluster_client};
use crate::{
    Error,
    section::{Body, Interval},
};

#[derive(Clone)]
pub(crate) struct Rslock(LockManager);

impl Rslock {
    pub(super) fn new(url: &str, tuning: Tuning) -> Result<Self, Error> {
        Ok(Self(match tuning {
            Tuning::Defaults => LockManager::new(vec![url]),
            Tuning::Retry(ms) => retrying(LockManager::from_clients(vec![client(url)?]), ms),
        }))
    }

    pub(super) fn on_cluster(url: &str, retry_ms: u64) -> Result<Self, Error> {
        Ok(Self(retrying(LockManager::from_cluster_client(cluster_client(url)?), retry_ms)))
    }

    /// Keeps the default delay. With a short delay, concurrent callers split the votes and take
    /// many times as long.
    pub(super) fn on_quorum(urls: &str) -> Result<Self, Error> {
        let clients = urls.split(' ').map(client).collect::<Result<_, _>>()?;
        Ok(Self(LockManager::from_clients(clients)))
    }

    pub(super) async fn section(&self, name: &str, body: Body) -> Result<Interval, Error> {
        let guard = self.0.acquire(name.as_bytes(), EXPIRE).await?;
        let interval = body.run().await;
        guard.release().await;
        Ok(interval)
    }
}

fn retrying(mut manager: LockManager, retry_ms: u64) -> LockManager {
    // The count is high because `acquire` does not pause between two series of attempts.
    manager.set_retry(u32::MAX, Duration::from_millis(retry_ms));
    manager
}
