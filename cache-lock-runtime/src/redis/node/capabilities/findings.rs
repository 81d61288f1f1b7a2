//! Reads the user's rights from the reply of the probe's script.

use std::sync::atomic::Ordering::Relaxed;

use redis::Value;

use super::Capabilities;
use crate::{
    redis::node::failure::NO_TIME,
    util::{log, warning},
};

impl Capabilities {
    pub(super) fn note_rights(&self, refusals: &[Value], server: &str) {
        use Value::BulkString;
        let [BulkString(time), BulkString(count), BulkString(get), _] = refusals else {
            return;
        };

        self.may_not_read.store(is_command_denied(get), Relaxed);
        self.is_restricted.store(is_key_denied(get), Relaxed);
        self.may_count.store(count.is_empty(), Relaxed);

        if !time.is_empty() && self.time_warning.admit() {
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
