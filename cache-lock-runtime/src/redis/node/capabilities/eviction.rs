//! What a server evicts when it is full.

use redis::Value;

use super::Capabilities;
use crate::{
    types::error::{BackendError, BackendErrorKind},
    util::{log, warning},
};

const REMEDY: &str = "If it is also a cache, stop all processes, and then move the locks to another \
                      server. Otherwise set `maxmemory-policy noeviction`, with which a full server \
                      refuses the writes of all clients";

impl Capabilities {
    pub(super) fn note_eviction(&self, probed: &[Value], server: &str) {
        let [_, _, _, Value::BulkString(policy)] = probed else { return };
        let policy = &*String::from_utf8_lossy(policy);
        *self.harmful_policy.lock() = evicts_held_locks(policy).then(|| policy.to_owned());

        if ["", "noeviction"].contains(&policy) || !self.eviction_warning.admit() {
            return;
        }

        // Renewals keep a held lock among the recently used keys.
        let victims = match policy.ends_with("-lru") {
            true => {
                "the records of `hold_at_least`, tickets, recorded values, and locks that are seldom renewed"
            }
            false => "held locks",
        };
        log::warn!(
            warning = warning::EVICTION,
            server,
            policy,
            "when the server is full, it may evict {victims}. {REMEDY}"
        );
    }

    pub(crate) fn check_eviction(&self) -> Result<(), BackendError> {
        let Some(policy) = &*self.harmful_policy.lock() else { return Ok(()) };

        let message = format!(
            "when the server is full, `maxmemory-policy {policy}` evicts held locks, so two callers can \
             hold one lock. {REMEDY}. If you fence all writes or accept the risk, call \
             `allow_eviction(true)` on the builder, add `allow_eviction=true` to the URL's query, or \
             pass --allow-eviction to `cache-lock exec`"
        );
        Err(BackendError::new(BackendErrorKind::Configuration, message))
    }
}

/// A lock is rarely read and expires soon, so LFU and `volatile-ttl` choose it first.
fn evicts_held_locks(policy: &str) -> bool {
    ["-lfu", "-random", "-ttl"].iter().any(|end| policy.ends_with(end))
}
