//! The locks of a quorum, from the records of its servers.

use std::collections::BTreeMap;

use cache_lock::private::records::ServerHandle;

use super::{Lease, LockRecords};
use crate::error::Error;

/// Takes one result for each server. Returns those of the servers that have replied, or an error
/// unless they are a majority.
pub(crate) fn of_majority<T>(
    servers: &[ServerHandle],
    results: Vec<Result<T, Error>>,
) -> Result<Vec<T>, Error> {
    let mut replies = Vec::new();
    let mut failures = Vec::new();
    for (server, result) in servers.iter().zip(results) {
        match result {
            Ok(reply) => replies.push(reply),
            Err(error) => failures.push(format!("{}: {error}", server.name())),
        }
    }

    let failures = failures.join("; ");
    if replies.len() <= servers.len() / 2 {
        return Err(Error::NoMajority(failures));
    }
    if !failures.is_empty() {
        tracing::warn!("some servers of the quorum were not read: {failures}");
    }
    Ok(replies)
}

/// Merges the records of one lock. Warns of records that no majority shares, since they can keep
/// callers from a free lock.
pub(crate) fn merge_one(records: Vec<LockRecords>, servers: usize) -> Option<LockRecords> {
    let replied = records.len();
    let occupied = records.iter().filter(|lock| lock.lease.is_some()).count();

    let lock = merge(records, replied, servers).pop()?;
    if lock.lease.is_none() && occupied > 0 {
        tracing::warn!(
            "no process holds the lock on a majority, but a record of it is on {occupied} of the {servers} servers; \
             if it blocks the lock and does not expire soon, run `show` and `release --force` on each server"
        );
    }
    Some(lock)
}

/// Merges the records of `replied` of the `servers`. A lock counts as held if a majority may have
/// the same record.
pub(crate) fn merge(
    records: impl IntoIterator<Item = LockRecords>,
    replied: usize,
    servers: usize,
) -> Vec<LockRecords> {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for lock in records {
        by_key.entry(lock.key.clone()).or_default().push(lock);
    }

    let needed = (servers / 2 + 1).saturating_sub(servers - replied);
    let merged = |(key, records): (String, Vec<LockRecords>)| LockRecords {
        key,
        lease: common_lease(&records, needed).cloned(),
        fence: records.iter().filter_map(|lock| lock.fence).max(),
        waiters: Some(Vec::new()),
    };
    by_key.into_iter().map(merged).collect()
}

/// The lease that the most servers have, if at least `needed` do. A server may have missed a renewal,
/// so the lease lasts until fewer than `needed` copies are left.
fn common_lease(records: &[LockRecords], needed: usize) -> Option<&Lease> {
    let leases = || records.iter().filter_map(|lock| lock.lease.as_ref());
    let count = |token: &[u8]| leases().filter(|lease| lease.token == token).count();
    let most_common = leases().max_by_key(|lease| count(&lease.token))?;

    let mut copies: Vec<_> = leases().filter(|lease| lease.token == most_common.token).collect();
    copies.sort_by_key(|lease| lease.remaining_ms.unwrap_or(u64::MAX));
    copies.into_iter().nth_back(needed.saturating_sub(1))
}
