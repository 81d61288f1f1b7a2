//! The names of a lock's auxiliary records in Redis.

use std::fmt;

use super::StoredKey;
use crate::types::key::{FENCE_SUFFIX, RESULT_SUFFIX, WAITING_SUFFIX, hash_tag};

impl StoredKey {
    /// The record of the lock's fence. Keys with the same name share it, however they were built.
    pub(crate) fn fence_key(&self) -> RecordName<'_> {
        RecordName { lock: self.as_str(), suffix: FENCE_SUFFIX }
    }

    /// The record in which managers wait for the lock.
    pub(crate) fn waiting_key(&self) -> RecordName<'_> {
        RecordName { lock: self.as_str(), suffix: WAITING_SUFFIX }
    }

    /// The record of a single flight's value.
    pub(crate) fn result_key(&self) -> RecordName<'_> {
        RecordName { lock: self.as_str(), suffix: RESULT_SUFFIX }
    }

    /// Returns `room:{room}:PART:result`. No lock can have a name that ends in `result`.
    pub(crate) fn result_key_with(&self, part: fmt::Arguments<'_>) -> String {
        let result = self.result_key().to_string();
        let start = result.trim_suffix(RESULT_SUFFIX);
        format!("{start}:{part}{RESULT_SUFFIX}")
    }

    /// Returns `room:{room}:result` for version 0, and `room:{room}:v2:result` for version 2. The
    /// digit before `result` distinguishes it from all unversioned records.
    pub(crate) fn value_key(&self, version: u32) -> String {
        match version {
            0 => self.result_key().to_string(),
            _ => self.result_key_with(format_args!("v{version}")),
        }
    }
}

/// The name of one of a lock's auxiliary records. It is formatted directly into the request, without
/// an intermediate copy.
///
/// The record is in the same cluster slot as the lock. Its name starts with all but the last part
/// of the key, so an ACL rule for a prefix covers it.
///
/// No two records have the same name. If the key has no hash tag, it stands in braces directly
/// before the suffix. Otherwise the name is the key, a `:` and the suffix. Both forms have a hash
/// tag and a reserved suffix, so [`validate`](crate::types::key::LockKey::validate) rejects them as lock keys.
#[derive(Clone, Copy)]
pub(crate) struct RecordName<'a> {
    lock: &'a str,
    suffix: &'static str,
}

impl fmt::Display for RecordName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lock, suffix } = *self;
        // A search by bytes is faster on a short key than setting up a search for a `char`.
        if lock.as_bytes().contains(&b'{') && hash_tag(lock).is_some() {
            return write!(f, "{lock}:{suffix}");
        }

        let start = lock.bytes().rposition(|byte| byte == b':').unwrap_or(lock.len());
        for part in [&lock[..start], ":{", lock, "}", suffix] {
            f.write_str(part)?;
        }
        Ok(())
    }
}
