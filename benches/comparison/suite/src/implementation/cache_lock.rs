//! This crate, through the API that the attribute uses.

use std::time::Duration;

use cache_lock::{LockGuard, LockKey, LockManager, LockOptions, MemoryStore};

use super::{EXPIRE, PERMITS, Role, TIMEOUT};
use crate::{
    Error, builder, clock,
    outcome::Refused,
    section::{Body, Interval},
};

const OPTIONS: LockOptions = LockOptions::new().timeout(TIMEOUT).expire(EXPIRE);
/// The timeout of the workloads that expect refusals.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct CacheLock(LockManager);

impl CacheLock {
    pub(super) async fn connect(url: &str, background: bool) -> Result<Self, Error> {
        Ok(Self(builder().background_release(background).connect(url).await?))
    }

    pub(super) async fn retaining(url: &str) -> Result<Self, Error> {
        let retain = Duration::from_millis(50);
        Ok(Self(builder().retain(retain).connect(url).await?))
    }

    /// Disables the restart wait, which would delay the first lock on the newly started servers.
    pub(super) async fn on_quorum(urls: &str) -> Result<Self, Error> {
        Ok(Self(builder().restart_wait(Duration::ZERO).connect_quorum(urls.split(' ')).await?))
    }

    pub(super) fn in_memory() -> Self {
        Self(builder().in_memory(MemoryStore::new()).expect("the settings are valid"))
    }

    pub(super) async fn section(&self, part: String, body: Body) -> Result<Interval, Error> {
        let body = async |_: &LockGuard| body.run().await;
        Ok(self.0.run(LockKey::new("bench").part(part), &OPTIONS, body).await?)
    }

    pub(super) async fn section_with_timeout(
        &self,
        part: String,
        fair: bool,
        body: Body,
    ) -> Result<Interval, Error> {
        let options = OPTIONS.timeout(SHORT_TIMEOUT).fair(fair);
        let body = async |_: &LockGuard| body.run().await;
        match self.0.run(LockKey::new("bench").part(part), &options, body).await {
            Err(error) if error.is_contended() => Err(Refused { at: clock::now() }.into()),
            interval => Ok(interval?),
        }
    }

    pub(super) async fn unfenced_section(
        &self,
        part: String,
        body: Body,
    ) -> Result<Interval, Error> {
        let guard = self.0.acquire_unfenced(LockKey::new("bench").part(part), &OPTIONS).await?;
        let interval = body.run().await;
        // As in `run`, a failed release is retried in the background.
        let _ = guard.release().await;
        Ok(interval)
    }

    pub(super) async fn set_section(
        &self,
        parts: impl Iterator<Item = String>,
        body: Body,
    ) -> Result<Interval, Error> {
        let keys = parts.map(|part| LockKey::new("bench").part(part));
        let set = self.0.acquire_all(keys, &OPTIONS).await?;
        let interval = body.run().await;
        // As in `section`, a failed release is retried in the background.
        let _ = set.release().await;
        Ok(interval)
    }

    pub(super) async fn shared_section(
        &self,
        role: Role,
        part: String,
        body: Body,
    ) -> Result<Interval, Error> {
        let key = LockKey::new("bench").part(part);
        let guard = match role {
            Role::Permit => self.0.acquire_permit(key, PERMITS, &OPTIONS).await?,
            Role::PermitWithTimeout => {
                let options = OPTIONS.timeout(SHORT_TIMEOUT);
                match self.0.acquire_permit(key, PERMITS, &options).await {
                    Err(error) if error.is_contended() => return Ok(Body::default().run().await),
                    permit => permit?,
                }
            }
            _ => self.0.acquire_read(key, &OPTIONS).await?,
        };
        let interval = body.run().await;
        let _ = guard.release().await;
        Ok(interval)
    }

    pub(super) async fn hold(&self, part: String) -> Result<LockGuard, Error> {
        Ok(self.0.acquire(LockKey::new("bench").part(part), &OPTIONS).await?)
    }

    pub(super) async fn shutdown(&self) {
        self.0.shutdown().await;
    }
}
