//! Locks that nothing will end.

use cache_lock::LockManager;

use super::{problem::Problem, report::Report};
use crate::command::{records::Search, text::Shown};

/// So many are named.
const NAMED: usize = 3;

pub(super) async fn check(locks: &LockManager, most: u64, report: &mut Report) {
    if most == 0 {
        return;
    }
    let search = Search { pattern: "*", foreign: true, most: Some(most) };
    let found = match search.run(locks).await {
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
    let leases = found.locks.iter().filter_map(|lock| Some((&lock.key, lock.lease.as_ref()?)));
    let held = leases.clone().filter(|(_, lease)| lease.holder.is_some()).count();
    report.figure("held_locks", held);
    let endless = leases.filter(|(_, lease)| lease.remaining_ms.is_none());
    let endless: Vec<_> = endless.map(|(key, _)| format!("`{}`", Shown(key))).collect();
    if !endless.is_empty() {
        let named = endless.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
        let others = endless.len().saturating_sub(NAMED);
        let others = if others > 0 { format!(" and {others} more") } else { String::new() };
        let fact = format!("locks without an expiry outlive their holders: {named}{others}");
        report.find(Problem::NoExpiry, fact);
    }
}
