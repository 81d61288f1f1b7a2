//! What a server evicts when it is full.

use std::sync::atomic::Ordering::Relaxed;

use redis::{FromRedisValue as _, InfoDict, Value};

use super::Capabilities;
use crate::{
    types::error::BackendError,
    util::{log, warning},
};

const RISK: &str = "evicts held locks and recorded values when the server is full, so two callers can \
                    hold one lock, and recorded work can run again";

const REMEDY: &str = "Run `CONFIG SET maxmemory-policy noeviction` on each primary and replica \
                      and add it to their configuration files, or choose that policy in the \
                      settings of a managed server. A full server then refuses the writes of all \
                      clients, so if it is also a cache, stop all processes and move the locks to \
                      another server instead";

impl Capabilities {
    /// `info` is the reply to `INFO memory`.
    pub(super) fn note_eviction(&self, info: Option<&Value>, server: &str) {
        let Some(Ok(info)) = info.map(InfoDict::from_redis_value_ref) else { return };
        let policy = &*info.get::<String>("maxmemory_policy").unwrap_or_default();

        let evicts = !["", "noeviction"].contains(&policy) && info.get("maxmemory") != Some(0_u64);
        *self.evicting_policy.lock() = evicts.then(|| policy.to_owned());

        if evicts && self.eviction_warning.admit() {
            log::warn!(warning = warning::EVICTION, server, policy, "this policy {RISK}. {REMEDY}");
        }
    }

    pub(crate) fn check_eviction(&self) -> Result<(), BackendError> {
        let Some(policy) = &*self.evicting_policy.lock() else { return Ok(()) };

        Err(BackendError::configuration(&format!(
            "`maxmemory-policy {policy}` {RISK}. {REMEDY}. Or, if the server never fills, add \
             `allow_eviction=true` to the URL's query, call `.allow_eviction(true)` on the builder, \
             or pass --allow-eviction to `cache-lock exec`"
        )))
    }

    /// Refuses each new connection until one has found no eviction. A later change of the policy
    /// must not stop a running fleet.
    pub(in crate::redis::node) fn check_eviction_at_first(&self) -> Result<(), BackendError> {
        if !self.is_accepted.load(Relaxed) {
            self.check_eviction().inspect_err(|_| self.has_probed_shard.store(false, Relaxed))?;
            self.is_accepted.store(true, Relaxed);
        }
        Ok(())
    }
}
