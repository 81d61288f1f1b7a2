//! The values that single flights record beside their locks.

use std::time::Duration;

use super::Response;
use crate::{
    types::{namespace::StoredKey, owner::OwnerToken},
    util::clock::Instant,
};

pub(crate) trait Values: Send + Sync {
    /// Returns the value that a single flight has recorded.
    fn recorded<'a>(
        &'a self,
        name: &'a ValueName,
        read: Read<'a>,
        give_up: Instant,
    ) -> Response<'a, Option<StoredValue>>;

    /// Records the value of a single flight, if the token holds its lock.
    fn record<'a>(
        &'a self,
        name: &'a ValueName,
        token: &'a OwnerToken,
        text: &'a str,
        lifetime: Duration,
        give_up: Instant,
    ) -> Response<'a, Written>;

    /// Deletes a recorded value. If its lock is held, it also leaves a note, which keeps the holder
    /// from recording its own.
    fn invalidate<'a>(&'a self, name: &'a ValueName, give_up: Instant) -> Response<'a, ()>;

    /// Notifies the other managers that wait for a lock that its value is recorded.
    fn announce<'a>(&'a self, key: &'a StoredKey, give_up: Instant) -> Response<'a, ()>;
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Read<'a> {
    /// A proxy may send it to a replica, so it may miss a value that exists. The remaining time may
    /// cost another command.
    #[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only Redis has plain commands"))]
    Unlocked { wants_time: bool },
    /// It misses no value. If the token holds the lock, it also deletes the note of an invalidation,
    /// which has preceded the holder's computation.
    Locked(&'a OwnerToken),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Stored,
    /// The value was invalidated since the holder's read, so nothing was stored.
    Invalidated,
    LockLost,
}

/// Names the record of a single flight's value. Each version of a key's value has its own record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ValueName {
    pub(crate) key: StoredKey,
    pub(crate) version: u32,
}

#[cfg(feature = "redis")]
impl ValueName {
    pub(crate) fn in_redis(&self) -> String {
        self.key.value_key(self.version)
    }
}

/// A value that a single flight has recorded, as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredValue {
    pub(crate) text: Vec<u8>,
    /// The record's remaining lifetime. It may be `Duration::MAX` if it was not wanted.
    pub(crate) remaining: Duration,
}
