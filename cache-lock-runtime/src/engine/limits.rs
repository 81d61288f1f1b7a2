//! The limits of a quorum that a manager checks before it sends a request. Other stores have none.

use std::{
    num::NonZeroU32,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use crate::{
    types::{
        error::{BackendError, LockError},
        key::LockKey,
        options::Settings,
    },
    util::log,
};

#[derive(Debug, Default)]
pub(crate) struct Limits {
    /// `None` unless the store is a quorum. Zero allows any lease.
    pub(crate) restart_wait: Option<Duration>,
    has_warned_of_retain: AtomicBool,
}

impl Limits {
    #[cfg(feature = "redis")]
    pub(crate) fn of_quorum(restart_wait: Duration) -> Self {
        Self { restart_wait: Some(restart_wait), ..Self::default() }
    }

    /// Checks the settings of a lock, and removes those that have no effect.
    pub(crate) fn apply(
        &self,
        key: &LockKey,
        mut settings: Settings,
    ) -> Result<Settings, LockError> {
        if self.restart_wait.is_some() && !settings.retain.is_zero() {
            settings.retain = Duration::ZERO;
            if !self.has_warned_of_retain.swap(true, Relaxed) {
                log::warn!(%key, "`retain` has no effect on a quorum, since no other process could demand the lock");
            }
        }
        self.check(&settings).map(|()| settings)
    }

    pub(crate) fn check(&self, settings: &Settings) -> Result<(), LockError> {
        if settings.fair && self.restart_wait.is_some() {
            let limit = "a quorum has no waiting list, so remove it, or use one server, Sentinel or a cluster";
            return Err(LockError::invalid_option("fair", Duration::ZERO, limit));
        }
        self.check_lease("expire", settings.expire)
    }

    pub(crate) fn check_lease(
        &self,
        option: &'static str,
        value: Duration,
    ) -> Result<(), LockError> {
        let Some(wait) = self.restart_wait.filter(|wait| !wait.is_zero() && value > *wait) else {
            return Ok(());
        };
        let limit =
            "shorten the lease, which is renewed anyway, or raise `restart_wait` in all processes";
        let restart_wait_ms = u32::try_from(wait.as_millis()).ok().and_then(NonZeroU32::new);
        Err(LockError::InvalidOption { option, value, limit, prefix: None, restart_wait_ms })
    }

    /// Fails on a quorum.
    pub(crate) fn require(&self, feature: &str, key: &LockKey) -> Result<(), LockError> {
        let refusal =
            |_| Err(LockError::backend(key, Duration::ZERO, BackendError::not_on_quorum(feature)));
        self.restart_wait.map_or(Ok(()), refusal)
    }
}
