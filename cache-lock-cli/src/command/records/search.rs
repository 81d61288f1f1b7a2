//! Finds the locks among the keys of a server.
//!
//! Each step sends `SCAN`, reads the beginning of each string in one pipeline, and then reads the
//! records of those that look like locks. A script cannot do the first two: it would have to
//! declare the keys that `SCAN` returns.

use std::pin::pin;

use cache_lock::{
    BackendErrorKind,
    private::records::{Namespace, RecordNames, ServerHandle},
};
use futures_util::{
    Stream, TryStreamExt as _,
    future::{join_all, try_join_all},
    stream::try_unfold,
};

use super::{LockRecords, quorum, read_all};
use crate::{
    command::client::{command, query},
    error::Error,
};

/// How many keys one step scans. The server is blocked during a step.
const BATCH: u64 = 1000;
/// How many locks one script reads. That blocks the server for about 1 ms.
const LOCKS_PER_SCRIPT: usize = 250;
/// A step takes three round trips, but the next `SCAN` needs only the first.
const STEPS_AT_ONCE: usize = 4;
/// The longest value that counts as the lock of another library. One byte more of each string is
/// read.
const LONGEST_FOREIGN_VALUE: usize = 128;

/// A scan of a server's keys.
#[derive(Debug)]
pub(crate) struct Search<'a> {
    pub(crate) namespace: &'a Namespace,
    /// The pattern for `SCAN .. MATCH`, without the namespace.
    pub(crate) pattern: &'a str,
    /// Includes the locks of other libraries.
    pub(crate) foreign: bool,
    /// The search ends after about this many keys.
    pub(crate) most: Option<u64>,
}

/// What a [`Search`] has found.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The locks that are held, in the order of their keys.
    pub(crate) locks: Vec<LockRecords>,
    /// How many strings were examined.
    pub(crate) strings: u64,
    /// Whether the scan covered all keys.
    pub(crate) complete: bool,
    /// How many strings the user may not read, and why.
    pub(crate) denied: u64,
    pub(crate) why: String,
    /// The approximate number of scanned keys, of any type.
    pub(crate) keys: u64,
    /// How many strings are fences, and the total length of their names.
    pub(crate) fences: u64,
    pub(crate) fence_name_bytes: u64,
}

impl Found {
    /// Adds the results of another step, or of another node of a cluster.
    pub(crate) fn add(&mut self, other: Self) {
        self.locks.extend(other.locks);
        self.strings += other.strings;
        self.complete = other.complete;
        self.keys += other.keys;
        self.fences += other.fences;
        self.fence_name_bytes += other.fence_name_bytes;

        self.denied += other.denied;
        if other.denied > 0 {
            self.why = other.why;
        }
    }

    /// A scan may return a key twice, and a migration may move a lock between two searches.
    pub(crate) fn sort(&mut self) {
        self.locks.sort_by(|left, right| left.key.cmp(&right.key));
        self.locks.dedup_by(|left, right| left.key == right.key);
    }
}

/// The reply to one `SCAN`.
struct Step {
    strings: Vec<Vec<u8>>,
    /// About how many keys it has covered.
    keys: u64,
    is_last: bool,
}

impl Search<'_> {
    pub(crate) async fn run(&self, server: &ServerHandle) -> Result<Found, Error> {
        let steps = self.scan(server).map_ok(|step| self.examine(server, step));
        let mut steps = pin!(steps.try_buffered(STEPS_AT_ONCE));

        let mut found = Found::default();
        while let Some(step) = steps.try_next().await? {
            found.add(step);
        }

        found.sort();
        Ok(found)
    }

    fn scan(&self, server: &ServerHandle) -> impl Stream<Item = Result<Step, Error>> {
        let pattern = [self.namespace.prefix(), self.pattern].concat();
        let most = self.most.unwrap_or(u64::MAX);

        try_unfold((Some("0".to_owned()), 0), move |(cursor, scanned)| {
            let keys = BATCH.min(most - scanned);
            let scan = cursor.filter(|_| keys > 0).map(|cursor| {
                let mut scan = command(&["SCAN", &cursor, "MATCH", &pattern, "TYPE", "string"]);
                scan.arg("COUNT").arg(keys).take()
            });

            async move {
                let Some(scan) = scan else { return Ok(None) };
                let (next, strings): (String, _) = query(server, scan).await?;

                let is_last = next == "0";
                let cursor = (!is_last).then_some(next);
                Ok(Some((Step { strings, keys, is_last }, (cursor, scanned + keys))))
            }
        })
    }

    async fn examine(&self, server: &ServerHandle, step: Step) -> Result<Found, Error> {
        let Step { strings, keys, is_last } = step;
        let mut found =
            Found { strings: strings.len() as u64, keys, complete: is_last, ..Found::default() };

        let candidates = self.candidates(server, strings, &mut found).await?;
        let scripts = candidates.chunks(LOCKS_PER_SCRIPT).map(|names| read_all(server, names));
        let locks = try_join_all(scripts).await?.into_iter().flatten();

        found.locks = locks.filter(|lock| is_lock(lock, self.foreign)).collect();
        Ok(found)
    }

    pub(crate) async fn run_on_quorum(&self, servers: &[ServerHandle]) -> Result<Found, Error> {
        let results = join_all(servers.iter().map(|server| self.run(server))).await;
        let mut replies = quorum::of_majority(servers, results)?;

        let mut records = Vec::new();
        for found in &mut replies {
            records.append(&mut found.locks);
        }
        let mut locks = quorum::merge(records, replies.len(), servers.len());
        locks.retain(|lock| lock.lease.is_some());

        let most_denied = replies.into_iter().max_by_key(|found| found.denied).unwrap_or_default();
        Ok(Found { locks, ..most_denied })
    }

    /// Returns the strings that may be locks, and counts those that are fences or may not be read.
    async fn candidates(
        &self,
        server: &ServerHandle,
        strings: Vec<Vec<u8>>,
        found: &mut Found,
    ) -> Result<Vec<RecordNames>, Error> {
        let read = |name| {
            query(server, command(&["GETRANGE"]).arg(name).arg(0).arg(LONGEST_FOREIGN_VALUE).take())
        };
        let values: Vec<Result<Vec<u8>, _>> = join_all(strings.iter().map(read)).await;

        let mut candidates = Vec::new();
        for (name, value) in strings.into_iter().zip(values) {
            match value {
                Ok(value) if is_fence(&name, &value) => {
                    found.fences += 1;
                    found.fence_name_bytes += name.len() as u64;
                }
                Ok(value) => {
                    let may_be_foreign =
                        self.foreign && (1..=LONGEST_FOREIGN_VALUE).contains(&value.len());
                    if is_ours(&value) || may_be_foreign {
                        candidates.extend(key_names(self.namespace, &name));
                    }
                }
                Err(Error::Server(error)) if error.kind() == BackendErrorKind::Denied => {
                    found.denied += 1;
                    found.why = error.to_string();
                }
                // The key has changed its type since the scan.
                Err(Error::Server(error)) if error.kind() == BackendErrorKind::ForeignRecord => {}
                Err(error) => return Err(error),
            }
        }

        Ok(candidates)
    }
}

fn is_number(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}

fn is_fence(name: &[u8], value: &[u8]) -> bool {
    (name.ends_with(b"}:fence") || name.ends_with(b"::fence")) && is_number(value)
}

/// Owner tokens and the records of shares begin with their format, such as `cl2:`.
fn is_ours(value: &[u8]) -> bool {
    let format = value.split(|byte| *byte == b':').next().unwrap_or_default();
    format.strip_prefix(b"cl").is_some_and(is_number)
}

/// Returns the record names of the lock with this name, or `None` for the name of a fence or a
/// recorded value.
fn key_names(namespace: &Namespace, name: &[u8]) -> Option<RecordNames> {
    let name = str::from_utf8(name).ok()?;
    let key = namespace.strip(name)?;
    RecordNames::of(namespace, &key).ok()
}

/// Another library's string counts as a lock if it has an expiry, or if a manager has held a lock
/// of the same name.
fn is_lock(records: &LockRecords, foreign: bool) -> bool {
    records.lease.as_ref().is_some_and(|lease| {
        lease.holder.is_some()
            || foreign && (lease.remaining_ms.is_some() || records.fence.is_some())
    })
}
