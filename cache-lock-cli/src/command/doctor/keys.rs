//! Finds locks without an expiry, and estimates the memory that fences use.

use cache_lock::private::records::{Namespace, ServerHandle};

use super::{problem::Problem, report::Report};
use crate::command::{
    client::{command, query},
    records::{Found, Search},
    text::Escaped,
};

/// The maximum number of locks that the report names.
const NAMED: usize = 3;
/// The size of a fence on a 64-bit server, without its name.
const FENCE_BYTES: u64 = 105;
/// The share of `maxmemory` from which fences are reported.
const LARGE_SHARE: f64 = 0.25;

pub(super) async fn check(
    server: &ServerHandle,
    namespace: &Namespace,
    most: u64,
    report: &mut Report,
) {
    if most == 0 {
        return report.miss("locks without expiry, by SCAN", "--keys is 0");
    }

    let search = Search { namespace, pattern: "*", foreign: true, most: Some(most) };
    let found = match search.run(server).await {
        Ok(found) => found,
        Err(error) => return report.miss("locks without expiry, by SCAN", error),
    };

    if found.denied > 0 {
        report.miss("some keys", format!("{} may not be read: {}", found.denied, found.why));
    }
    if !found.complete {
        report.miss(
            "the other keys",
            format!(
                "only {most} keys were scanned for locks without expiry; raise --keys to scan more"
            ),
        );
    }

    fences(server, &found, report).await;
    held_locks(&found, report);
}

/// Counts the held locks, and reports those without an expiry.
fn held_locks(found: &Found, report: &mut Report) {
    let leases = found.locks.iter().filter_map(|lock| Some((&lock.key, lock.lease.as_ref()?)));
    let held = leases.clone().filter(|(_, lease)| lease.holder.is_some()).count();
    report.figure("held_locks", held);

    let endless = leases.filter(|(_, lease)| lease.remaining_ms.is_none());
    let endless: Vec<_> = endless.map(|(key, _)| format!("`{}`", Escaped(key))).collect();
    if !endless.is_empty() {
        let named = endless.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
        let others = endless.len().saturating_sub(NAMED);
        let others = if others > 0 { format!(" and {others} more") } else { String::new() };
        let fact = format!("locks without an expiry outlive their holders: {named}{others}");
        report.find(Problem::NoExpiry, fact);
    }
}

/// After a partial scan, the figures are extrapolated to all keys.
async fn fences(server: &ServerHandle, found: &Found, report: &mut Report) {
    let mut scale = 1.0;
    if !found.complete {
        match query::<u64>(server, command(&["DBSIZE"])).await {
            Ok(keys) => scale = (keys as f64 / found.keys as f64).max(1.0),
            Err(error) => return report.miss("the memory of fences, by DBSIZE", error),
        }
    }

    let bytes = (found.fences * FENCE_BYTES + found.fence_name_bytes) as f64 * scale;
    let mebibytes = bytes / f64::from(1 << 20);
    report.figure("estimated_fences", (found.fences as f64 * scale).round() as u64);
    report.figure("estimated_fences_mib", (mebibytes * 100.0).round() / 100.0);

    if let Some(limit) = report.number("maxmemory_mib").filter(|limit| *limit > 0.0)
        && mebibytes >= LARGE_SHARE * limit
    {
        let percent = (100.0 * mebibytes / limit).round();
        report.find(Problem::Fences, format!("fences take about {percent} % of `maxmemory`"));
    }
}
