//! Finds the values that single flights have recorded for a key.

use cache_lock::{LockKey, LockManager, private::records::RecordNames};
use serde::Serialize;

use crate::command::client::{command, query};

/// Each version has its own record, and a search for all would scan the whole server.
const HIGHEST_VERSION: u32 = 100;

const READ: &str = include_str!("values.lua");

/// The value itself is not read, since it may be confidential.
#[derive(Debug, Serialize)]
pub(crate) struct RecordedValue {
    pub(crate) version: u32,
    /// `None` if the record has no expiry.
    pub(crate) remaining_ms: Option<u64>,
}

/// Returns `None` if the records cannot be read.
pub(crate) async fn read(locks: &LockManager, key: &LockKey) -> Option<Vec<RecordedValue>> {
    /// The reply of `PTTL` for a key that does not exist.
    const MISSING: i64 = -2;

    // A quorum records no values.
    if locks.restart_wait().is_some() {
        return Some(Vec::new());
    }

    let names = RecordNames::of(locks.namespace(), key).ok()?;
    let (servers, _) = locks.servers().await;
    let server = servers.iter().find(|server| server.has(&names.lock)).or(servers.first())?;

    let records: Vec<_> = (0..=HIGHEST_VERSION).map(|version| names.value(version)).collect();
    let mut read = command(&["EVAL", READ]);
    read.arg(records.len()).arg(records);
    let times: Vec<i64> = query(server, read).await.ok()?;

    let found = (0..).zip(times).filter(|(_, time)| *time != MISSING);
    let value =
        |(version, time): (u32, i64)| RecordedValue { version, remaining_ms: time.try_into().ok() };
    Some(found.map(value).collect())
}
