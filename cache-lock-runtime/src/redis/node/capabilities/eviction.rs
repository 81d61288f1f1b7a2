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

const REMEDY: &str = "On a managed server, choose the eviction policy `noeviction` in the provider's \
                      settings: ElastiCache needs a new parameter group, and Upstash has an Eviction \
                      switch. Start Dragonfly without `--cache_mode`. Elsewhere, run \
                      `CONFIG SET maxmemory-policy noeviction` on each primary and replica, and add it \
                      to their configuration files. A full server then refuses the writes of all \
                      clients, so if it is also a cache, stop all processes and move the locks to \
                      another server instead";

const UNREADABLE: &str = "the eviction policy could not be read, since the user may not run `INFO`, and \
                          a server that evicts can grant one lock twice. Give the user the ACL rule \
                          `+info` on each primary and replica, and save it";

/// The URL comes last, since some other clients fail on a parameter that they do not know.
const ALLOW: &str = "call `.allow_eviction(true)` on the builder, pass --allow-eviction to \
                     `cache-lock exec`, or add `allow_eviction=true` to a URL that no other client uses";

/// Why a server may evict held locks.
pub(super) enum Eviction {
    Policy(String),
    Unreadable,
}

impl Capabilities {
    /// `info` is the reply to `INFO memory`. Returns false if it names no policy.
    pub(super) fn note_policy(&self, info: &Value, server: &str) -> bool {
        let info = InfoDict::from_redis_value_ref(info).ok();
        let policy = info.as_ref().and_then(|info| info.get::<String>("maxmemory_policy"));
        // Some managed servers have a limit, but do not report it.
        let is_unlimited = info.is_some_and(|info| info.get("maxmemory") == Some(0_u64));

        let has_policy = policy.is_some();
        let evicting = policy.filter(|policy| policy != "noeviction" && !is_unlimited);
        if let Some(policy) = &evicting
            && self.eviction_warning.admit()
        {
            log::warn!(warning = warning::EVICTION, server, policy, "this policy {RISK}. {REMEDY}");
        }

        *self.eviction.lock() = evicting.map(Eviction::Policy);
        has_policy
    }

    pub(super) fn note_unreadable_policy(&self) {
        *self.eviction.lock() = Some(Eviction::Unreadable);
    }

    pub(crate) fn check_eviction(&self) -> Result<(), BackendError> {
        let message = match &*self.eviction.lock() {
            None => return Ok(()),
            Some(Eviction::Policy(policy)) => format!(
                "`maxmemory-policy {policy}` {RISK}. {REMEDY}. Or, if the server never fills, {ALLOW}"
            ),
            Some(Eviction::Unreadable) => format!(
                "{UNREADABLE}. Or, if you have checked that the policy is `noeviction`, {ALLOW}"
            ),
        };
        Err(BackendError::configuration(&message))
    }

    /// Refuses each new connection until one has found no eviction. A later change of the policy
    /// or the ACL must not stop a running fleet.
    pub(in crate::redis::node) fn check_eviction_at_first(&self) -> Result<(), BackendError> {
        if !self.is_accepted.load(Relaxed) {
            self.check_eviction().inspect_err(|_| self.has_probed_shard.store(false, Relaxed))?;
            self.is_accepted.store(true, Relaxed);
        }
        Ok(())
    }

    pub(in crate::redis::node) fn warn_of_unreadable_policy(&self, server: &str) {
        let is_unreadable = matches!(*self.eviction.lock(), Some(Eviction::Unreadable));
        if is_unreadable && self.eviction_warning.admit() {
            log::warn!(warning = warning::EVICTION, server, "{UNREADABLE}");
        }
    }
}
