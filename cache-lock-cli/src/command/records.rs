//! Reads the state of locks from their records on a server.

pub(super) mod quorum;
mod search;
pub(super) mod values;

use std::{collections::BTreeSet, fmt, slice, time::Duration};

use cache_lock::{
    BackendErrorKind, LockKey, LockKind, LockManager,
    private::records::{Age, Owner, RecordNames, ServerHandle, Shares},
};
use futures_util::future::{join_all, try_join_all};
use serde::Serialize;

pub(super) use self::search::{Found, Search};
use super::client::{command, query};
use crate::{error::Error, shown::Escaped};

const READ: &str = include_str!("records/read.lua");

/// The owner token, the remaining milliseconds, the last fencing token, the waiting list, and the
/// microseconds since the fence was set.
type Reply = (Option<Vec<u8>>, i64, Option<Vec<u8>>, Option<Vec<Vec<u8>>>, Option<i64>);

/// The state of a lock, as read from its records.
#[derive(Clone, Debug, Serialize)]
pub(super) struct LockRecords {
    pub(super) key: String,
    /// `None` if the lock is free.
    pub(super) lease: Option<Lease>,
    /// The last fencing token. `None` if the fence has expired, or the user may not read it.
    pub(super) fence: Option<i64>,
    /// The waiting managers, in order. `None` if the list cannot be read.
    pub(super) waiters: Option<Vec<Process>>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Lease {
    /// `None` if another library holds the lock. For a shared lock, this is the holder whose lease
    /// ends last.
    pub(super) holder: Option<Process>,
    /// `None` if the record has no expiry.
    pub(super) remaining_ms: Option<u64>,
    /// How long the lock has been held. `None` if its record does not say.
    pub(super) age_ms: Option<u64>,
    /// The age counts from the start of the holder's wait, so it is an upper bound.
    pub(super) age_includes_wait: bool,
    /// No section runs: the lock is kept for the rest of its `hold_at_least`, or for the process
    /// that gets its ticket.
    pub(super) kept: bool,
    /// The manager may retain the lease between two sections.
    pub(super) retainable: bool,
    #[serde(serialize_with = "as_text")]
    pub(super) kind: LockKind,
    /// The number of permits in use, or of managers that have readers.
    pub(super) count: usize,
    /// The holders of a shared lock.
    pub(super) shares: Vec<Share>,
    /// The greatest number of permits that a holder has requested.
    pub(super) limit: Option<u16>,
    /// The writer that waits for the shares to end, and keeps new ones out.
    pub(super) waiting_writer: Option<Process>,
    /// Distinguishes this lease from the next one.
    #[serde(skip)]
    pub(super) token: Vec<u8>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Share {
    pub(super) holder: Process,
    pub(super) remaining_ms: u64,
}

fn as_text<S: serde::Serializer>(kind: &LockKind, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(kind)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Process {
    pub(super) host: String,
    pub(super) process: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) label: Option<String>,
}

impl From<Owner<'_>> for Process {
    fn from(owner: Owner<'_>) -> Self {
        Self { host: owner.host.to_owned(), process: owner.process, label: owner.label }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (process {}", Escaped(&self.host), self.process)?;
        if let Some(label) = &self.label {
            write!(f, ", {}", Escaped(label))?;
        }
        f.write_str(")")
    }
}

impl Lease {
    pub(super) fn remaining(&self) -> Option<Duration> {
        self.remaining_ms.map(Duration::from_millis)
    }

    /// Describes the age, if it is known.
    pub(super) fn age(&self) -> Option<String> {
        let bound = if self.age_includes_wait { "up to " } else { "" };
        let millis = self.age_ms?;
        let seconds = millis / 1000;

        Some(match seconds {
            ..60 => format!("{bound}{seconds}.{}s", millis % 1000 / 100),
            60..3600 => format!("{bound}{}m {}s", seconds / 60, seconds % 60),
            _ => format!("{bound}{}h {}m", seconds / 3600, seconds % 3600 / 60),
        })
    }

    /// Returns a warning if the key holds a string that this library did not write.
    pub(super) fn foreign_value_warning(&self) -> Option<&'static str> {
        self.holder.is_none().then_some("This key may not be a lock: cache-lock has not written it, and releasing it deletes its value.\n")
    }

    /// Whether the value is longer than any lock's token. Only its beginning has been read.
    pub(super) fn is_too_long(&self) -> bool {
        self.holder.is_none() && self.token.len() > 256
    }

    /// The labels of a shared lock's holders, each once.
    pub(super) fn labels(&self) -> BTreeSet<&str> {
        self.shares.iter().filter_map(|share| share.holder.label.as_deref()).collect()
    }

    /// Describes the holder, for use in a sentence.
    pub(super) fn held_by(&self) -> String {
        let plural = if self.count == 1 { "" } else { "s" };
        match (self.kind, &self.holder) {
            (LockKind::Read, _) => format!("the readers of {} manager{plural}", self.count),
            (LockKind::Permit, _) => format!("the holder{plural} of {} permit{plural}", self.count),
            (_, Some(holder)) => holder.to_string(),
            (_, None) => "another library or program".to_owned(),
        }
    }
}

impl LockRecords {
    fn free(key: String) -> Self {
        Self { key, lease: None, fence: None, waiters: None }
    }

    fn new(key: String, (record, remaining, fence, waiting, fence_age): Reply) -> Self {
        let process = |token: &Vec<u8>| Some(Owner::read(str::from_utf8(token).ok()?)?.into());
        Self {
            key,
            lease: record.and_then(|record| Lease::new(record, remaining, fence_age)),
            fence: fence.and_then(|fence| str::from_utf8(&fence).ok()?.parse().ok()),
            waiters: waiting.map(|tokens| tokens.iter().filter_map(process).collect()),
        }
    }
}

impl Lease {
    /// `None` if the record only reserves the lock for a writer.
    fn new(mut record: Vec<u8>, remaining: i64, fence_age: Option<i64>) -> Option<Self> {
        // A waiter may mark the record at any time.
        if record.ends_with(b"+") {
            record.pop();
        }

        let text = str::from_utf8(&record).unwrap_or_default();
        let exclusive = Self::exclusive(Owner::read(text), record.clone(), remaining);

        match Shares::read(text, exclusive.remaining().unwrap_or(Duration::MAX)) {
            Some(shares) => exclusive.with_age(shares.age()).with_shares(shares),
            None => Some(exclusive.with_age(Age::of([text], fence_age))),
        }
    }

    fn with_age(self, age: Option<Age>) -> Self {
        Self {
            age_ms: age.and_then(|age| age.time.as_millis().try_into().ok()),
            age_includes_wait: age.is_some_and(|age| age.includes_wait),
            ..self
        }
    }

    fn exclusive(owner: Option<Owner<'_>>, token: Vec<u8>, remaining: i64) -> Self {
        Self {
            kept: owner.as_ref().is_some_and(|owner| owner.kept),
            retainable: owner.as_ref().is_some_and(|owner| owner.retainable),
            holder: owner.map(Process::from),
            remaining_ms: u64::try_from(remaining).ok(),
            age_ms: None,
            age_includes_wait: false,
            kind: LockKind::Exclusive,
            count: 1,
            shares: Vec::new(),
            limit: None,
            waiting_writer: None,
            token,
        }
    }

    /// `None` if no share has a holder.
    fn with_shares(self, shares: Shares<'_>) -> Option<Self> {
        let Shares { kind, holders, limit, writer } = shares;

        let share = |(token, left): (&str, Duration)| {
            Some(Share {
                holder: Owner::read(token)?.into(),
                remaining_ms: left.as_millis().try_into().ok()?,
            })
        };
        let shares: Vec<_> = holders.into_iter().filter_map(share).collect();
        let Share { holder, remaining_ms } = shares.last()?.clone();

        Some(Self {
            holder: Some(holder),
            remaining_ms: Some(remaining_ms),
            kind,
            count: shares.len(),
            shares,
            limit,
            waiting_writer: writer.and_then(Owner::read).map(Process::from),
            ..self
        })
    }
}

/// Reads one lock.
pub(super) async fn read(locks: &LockManager, key: &LockKey) -> Result<LockRecords, Error> {
    let names = RecordNames::of(locks.namespace(), key)?;
    let (servers, unknown) = locks.servers().await;

    if locks.restart_wait().is_some() {
        let results = join_all(servers.iter().map(|server| read_one(server, &names))).await;
        let replies = quorum::of_majority(&servers, results)?;
        let lock = quorum::merge_one(replies, servers.len());
        return Ok(lock.unwrap_or(LockRecords::free(names.key)));
    }

    // Another node would redirect the request, but it may be down.
    let server = servers.iter().find(|server| server.has(&names.lock)).or(servers.first());
    let server = server.ok_or_else(|| unknown.map_or(Error::NoServer, Error::Server))?;

    let lock = read_one(server, &names).await?;
    if lock.lease.is_none() {
        // Returns the server's error if the record is not a string.
        let _: Option<Vec<u8>> = query(server, command(&["GET", &names.lock])).await?;
    }
    Ok(lock)
}

async fn read_one(server: &ServerHandle, names: &RecordNames) -> Result<LockRecords, Error> {
    let mut read = read_together(server, slice::from_ref(names)).await;
    if is_unavailable(&read) {
        // While its slot migrates, a lock can only be read without its fence and its waiting list.
        let lock_only = RecordNames {
            key: names.key.clone(),
            lock: names.lock.clone(),
            fence: names.lock.clone(),
            waiting: names.lock.clone(),
        };
        read = read_together(server, &[lock_only]).await;

        for lock in read.iter_mut().flatten() {
            lock.fence = None;
            lock.waiters = None;
        }
    }

    Ok(read?.pop().unwrap_or_else(|| LockRecords::free(names.key.clone())))
}

fn is_unavailable<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::Server(error)) if error.kind() == BackendErrorKind::Unavailable)
}

/// Reads locks with one script, or each with its own where keys are sharded.
async fn read_all(server: &ServerHandle, names: &[RecordNames]) -> Result<Vec<LockRecords>, Error> {
    if server.takes_batches() {
        let together = read_together(server, names).await;
        // A proxy may reveal that it checks slots only by refusing the script.
        if !is_unavailable(&together) {
            return together;
        }
    }

    try_join_all(names.iter().map(|one| read_one(server, one))).await
}

async fn read_together(
    server: &ServerHandle,
    names: &[RecordNames],
) -> Result<Vec<LockRecords>, Error> {
    if names.is_empty() {
        return Ok(Vec::new());
    }

    let mut read = command(&["EVAL", READ]);
    read.arg(names.len() * 3);
    for RecordNames { lock, fence, waiting, .. } in names {
        read.arg(lock).arg(fence).arg(waiting);
    }

    let replies: Vec<Reply> = query(server, read).await?;
    let keys = names.iter().map(|names| names.key.clone());
    Ok(keys.zip(replies).map(|(key, reply)| LockRecords::new(key, reply)).collect())
}
