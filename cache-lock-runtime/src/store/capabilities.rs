//! What a store declares about itself, and the checks that follow from it before any request is
//! sent.

use std::{num::NonZeroU32, time::Duration};

use crate::{
    protocol::effects::Waiting,
    types::{error::LockError, options::Settings},
};

/// The default has no limits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capabilities {
    pub(crate) waiting: Waiting,
    /// No lease may be longer, since a restarted server waits only this long.
    pub(crate) longest_lease: Option<Duration>,
    /// Why `retain` has no effect.
    pub(crate) ignores_retain: Option<&'static str>,
    /// Why `fair` is refused.
    pub(crate) refuses_fair: Option<&'static str>,
}

impl Capabilities {
    pub(crate) fn check(&self, settings: &Settings) -> Result<(), LockError> {
        match self.refuses_fair {
            Some(limit) if settings.fair => {
                Err(LockError::invalid_option("fair", Duration::ZERO, limit))
            }
            _ => self.check_lease("expire", settings.expire),
        }
    }

    pub(crate) fn check_lease(
        &self,
        option: &'static str,
        value: Duration,
    ) -> Result<(), LockError> {
        let Some(longest) = self.longest_lease.filter(|longest| value > *longest) else {
            return Ok(());
        };

        let limit =
            "shorten the lease, which is renewed anyway, or raise `restart_wait` in all processes";
        let restart_wait_ms = u32::try_from(longest.as_millis()).ok().and_then(NonZeroU32::new);
        Err(LockError::InvalidOption { option, value, limit, prefix: None, restart_wait_ms })
    }
}
