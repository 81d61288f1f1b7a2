//! Which locks one script may name together.
//!
//! A cluster refuses a script whose keys lie in different slots. A sharding proxy is worse: it
//! routes the script by its first key, so the other locks are written to the wrong server, and a
//! second holder gets them on the right one.

use std::borrow::Borrow;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::RedisError;

use crate::{
    redis::node::failure::is_cross_slot,
    types::{key::hashed_part, namespace::StoredKey},
};

/// The most leases that one script extends. With more, the server serves no other client for
/// longer. With fewer, renewals take more requests.
const BATCH: usize = 256;

#[derive(Default)]
pub(crate) struct Sharding {
    /// The URL's `sharded` parameter. It overrides the guess from the protocol.
    declared: Option<bool>,
    /// The URL selects RESP2, so the handshake does not show whether HELLO is refused.
    url_asks_for_resp2: bool,
    /// The last connection speaks RESP2, as those to sharding proxies do.
    speaks_resp2: AtomicBool,
    /// HELLO has reported the server's mode.
    knows_mode: AtomicBool,
    /// HELLO has reported cluster mode.
    is_cluster: AtomicBool,
    /// A script was refused with CROSSSLOT.
    checks_slots: AtomicBool,
}

impl Sharding {
    pub(crate) fn new(declared: Option<bool>, url_asks_for_resp2: bool) -> Self {
        Self { declared, url_asks_for_resp2, ..Self::default() }
    }

    pub(crate) fn note_protocol(&self, is_resp2: bool) {
        self.speaks_resp2.store(is_resp2, Ordering::Relaxed);
    }

    pub(super) fn note_mode(&self, is_cluster: bool) {
        self.knows_mode.store(true, Ordering::Relaxed);
        self.is_cluster.store(is_cluster, Ordering::Relaxed);
    }

    pub(crate) fn note_error(&self, error: &RedisError) {
        if is_cross_slot(error) {
            self.note_slots();
        }
    }

    pub(crate) fn speaks_resp2(&self) -> bool {
        self.speaks_resp2.load(Ordering::Relaxed)
    }

    /// A proxy that has refused HELLO may close the connection at the next one.
    pub(crate) fn has_refused_hello(&self) -> bool {
        self.speaks_resp2() && !self.url_asks_for_resp2
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.is_cluster.load(Ordering::Relaxed)
    }

    /// Whether the server is a cluster, if HELLO has said so.
    pub(crate) fn reported_mode(&self) -> Option<bool> {
        self.knows_mode.load(Ordering::Relaxed).then(|| self.is_cluster())
    }

    pub(crate) fn may_be_proxy(&self) -> bool {
        let is_unknown = self.speaks_resp2() && !self.knows_mode.load(Ordering::Relaxed);
        self.declared.unwrap_or(self.has_refused_hello() || is_unknown)
    }

    /// For a server that is known to be a node of a cluster before it is connected.
    pub(crate) fn note_cluster(&self) {
        self.is_cluster.store(true, Ordering::Relaxed);
        self.note_slots();
    }

    fn note_slots(&self) {
        self.checks_slots.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_slots(&self) -> bool {
        self.is_cluster() || self.checks_slots.load(Ordering::Relaxed)
    }

    /// How many leases one script may extend.
    pub(crate) fn leases_per_script(&self) -> usize {
        if self.may_be_proxy() || self.has_slots() { 1 } else { BATCH }
    }

    /// Whether one script may name all of these locks. A proxy may ignore hash tags, so there they
    /// do not help.
    pub(crate) fn allows(&self, mut keys: impl Iterator<Item: Borrow<StoredKey>>) -> bool {
        if self.may_be_proxy() {
            return false;
        }

        if !self.has_slots() {
            return true;
        }

        let Some(first) = keys.next() else { return true };
        keys.all(|key| hashed_part(key.borrow().as_str()) == hashed_part(first.borrow().as_str()))
    }
}
