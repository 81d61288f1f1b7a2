//! The locks of a quorum, from the records of its servers.

use std::collections::BTreeMap;

use super::LockRecords;
use crate::error::Error;

/// Returns the results of the servers that have replied, or an error unless they are a majority.
pub(crate) fn of_majority<T>(results: Vec<Result<T, Error>>) -> Result<Vec<T>, Error> {
    let (majority, mut replies, mut failure) = (results.len() / 2 + 1, Vec::new(), None);
    for result in results {
        match result {
            Ok(reply) => replies.push(reply),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if replies.len() < majority => Err(error),
        Some(error) => {
            eprintln!("warning: a server of the quorum was not read: {error}");
            Ok(replies)
        }
        None => Ok(replies),
    }
}

/// Merges the records of `replied` of the `servers`. A lock counts as held if a majority may have the same record.
pub(crate) fn merge(
    records: impl IntoIterator<Item = LockRecords>,
    replied: usize,
    servers: usize,
) -> Vec<LockRecords> {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    records.into_iter().for_each(|lock| by_key.entry(lock.key.clone()).or_default().push(lock));
    let needed = (servers / 2 + 1).saturating_sub(servers - replied);
    let merged = |(key, records): (String, Vec<LockRecords>)| {
        let leases = || records.iter().filter_map(|lock| lock.lease.as_ref());
        let count = |token: &[u8]| leases().filter(|lease| lease.token == token).count();
        let held = leases().filter(|lease| count(&lease.token) >= needed);
        let lease =
            held.min_by_key(|lease| (servers - count(&lease.token), lease.remaining_ms)).cloned();
        LockRecords {
            key,
            lease,
            fence: records.iter().filter_map(|lock| lock.fence).max(),
            waiters: Some(Vec::new()),
        }
    };
    by_key.into_iter().map(merged).collect()
}
