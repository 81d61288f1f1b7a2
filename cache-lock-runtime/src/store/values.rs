//! The values that single flights record beside their locks.

use std::time::Duration;

use super::Response;
use crate::{
    types::{key::LockKey, owner::OwnerToken},
    util::clock::Instant,
};

pub(crate) trait Values: Send + Sync {
    /// Returns the value that a single flight has recorded.
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        give_up: Instant,
    ) -> Response<'a, Option<StoredValue>>;

    /// Records the value of a single flight. Returns false if the lock is not held under the token.
    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        lifetime: Duration,
        give_up: Instant,
    ) -> Response<'a, bool>;

    /// Notifies the other managers that wait for a lock that its value is recorded.
    fn announce<'a>(&'a self, key: &'a LockKey, give_up: Instant) -> Response<'a, ()>;
}

/// Names the record of a single flight's value. Each version of a key's value has its own record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ValueName {
    pub(crate) key: LockKey,
    pub(crate) version: u32,
}

#[cfg(feature = "redis")]
impl ValueName {
    /// Returns the Redis key: `room:{room}:result` for version 0, and `room:{room}:v2:result` for
    /// version 2. Both end in `result`, so no lock can have this name. The digit before that part
    /// distinguishes it from all unversioned records.
    pub(crate) fn in_redis(&self) -> String {
        let mut name = self.key.result_key().to_string();
        if self.version != 0
            && let Some(end) = name.rfind(':')
        {
            name.insert_str(end, &format!(":v{}", self.version));
        }
        name
    }
}

/// A value that a single flight has recorded, as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredValue {
    pub(crate) text: Vec<u8>,
    /// The record's remaining lifetime.
    pub(crate) remaining: Duration,
}
