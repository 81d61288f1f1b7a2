//! Reads the reply of the probe's script: notes the user's rights, and warns of unsafe settings.

use std::sync::atomic::Ordering::Relaxed;

use redis::Value;

use super::Capabilities;
use crate::{
    redis::node::failure::NO_TIME,
    util::{log, warning},
};

impl Capabilities {
    pub(super) fn warn_of_eviction(&self, probed: &[Value], server: &str) {
        let [_, _, _, Value::BulkString(policy)] = probed else { return };
        let policy = &*String::from_utf8_lossy(policy);
        if ["", "noeviction"].contains(&policy) {
            return;
        }

        if self.eviction_warning.admit() {
            log::warn!(
                warning = warning::EVICTION,
                server,
                policy,
                "when the server is full, it may evict held locks. If it is also a cache, stop all \
                 processes, and then move the locks to another server. Otherwise set \
                 `maxmemory-policy noeviction`, with which a full server refuses the writes of all clients"
            );
        }
    }

    pub(super) fn note_rights(&self, refusals: &[Value], server: &str) {
        use Value::BulkString;
        let [BulkString(time), BulkString(count), BulkString(get), _] = refusals else {
            return;
        };

        self.may_not_read.store(is_command_denied(get), Relaxed);
        self.is_restricted.store(is_key_denied(get), Relaxed);
        self.may_count.store(count.is_empty(), Relaxed);

        if time.is_empty() {
            return;
        }

        if self.time_warning.admit() {
            let why = &*String::from_utf8_lossy(time);
            log::warn!(
                warning = warning::NO_FENCING,
                server,
                why,
                "only locks without a fencing token can be acquired: {NO_TIME}"
            );
        }
    }
}

/// The user may not run the command in a script, whatever its key is.
fn is_command_denied(refusal: &[u8]) -> bool {
    let refusal = String::from_utf8_lossy(refusal);
    // Redis 7.2 changed the wording.
    refusal.contains("can't run this command") || refusal.contains("no permissions to run the")
}

fn is_key_denied(refusal: &[u8]) -> bool {
    let refusal = String::from_utf8_lossy(refusal);
    refusal.contains("can't access") || refusal.contains("permissions to access")
}
