//! Checks that the user can acquire locks, by trying it on test records.

use std::{
    process,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cache_lock::{
    BackendError, LockError, LockKey, LockManager, LockOptions,
    private::records::{RecordNames, ServerHandle},
};
use redis::Value;

use super::{
    problem::Problem,
    report::Report,
    rights::{Lacks, is_of_database},
};
use crate::command::client::{command, query};

/// Among this many keys, at least one belongs even to a node with few slots.
const SEARCHED: u32 = 100_000;

pub(super) async fn check(
    locks: &LockManager,
    node: &ServerHandle,
    prefix: &str,
    report: &mut Report,
) {
    let Some((key, lacks)) = check_rights(locks, node, prefix, report).await else { return };
    for (rule, error) in &lacks.failures {
        report.miss("an ACL rule", format!("`{rule}`: {error}"));
    }

    if lacks.to_lock.is_empty() {
        try_lock(locks, &[node], &key, report).await;
    } else {
        report.miss("a test lock", "the user lacks ACL rules");
    }

    if lacks.to_count {
        report.find(
            Problem::SubscriberCount,
            "if a process dies while it waits, the next waiter gets the lock half a second late",
        );
    }
    if !lacks.to_group.is_empty() {
        let rules = lacks.to_group.join(" ");
        report.find(
            Problem::FleetRights,
            format!("without `{rules}`, calls with `fleet` form groups only within their process"),
        );
    }

    polling(locks, &lacks, report).await;
}

pub(super) async fn check_quorum(
    locks: &LockManager,
    servers: &[&ServerHandle],
    prefix: &str,
    report: &mut Report,
) {
    try_lock(locks, servers, &LockKey::new(prefix).part(unique()), report).await;
}

/// Reports the rights that every lock needs and the user lacks. Returns a key of this node, and all
/// that the user lacks.
pub(super) async fn check_rights(
    locks: &LockManager,
    node: &ServerHandle,
    prefix: &str,
    report: &mut Report,
) -> Option<(LockKey, Lacks)> {
    const WHAT: &str = "the user's permissions, by a test lock";
    if report.has(Problem::ReadOnly) {
        report.miss(WHAT, "the server is a replica");
        return None;
    }

    // The nodes of a cluster may have different users. A prefix with a hash tag leads to only one
    // of them.
    let mut keys =
        (0..SEARCHED).map(|number| LockKey::new(prefix).part(format!("{}-{number}", unique())));
    let namespace = locks.namespace().prefix();
    let Some(key) = keys.find(|key| node.has(&format!("{namespace}{}", key.as_str()))) else {
        report.miss(WHAT, "no key with this --prefix belongs to the node");
        return None;
    };
    let names = match RecordNames::of(locks.namespace(), &key) {
        Ok(names) => names,
        Err(error) => {
            report.miss(WHAT, error);
            return None;
        }
    };

    let namespace = locks.namespace().prefix();
    let lacks = match lacking_rules(locks, node, &names).await {
        Ok(lacks) => lacks,
        Err(error) if is_of_database(&error) => {
            report.find(Problem::CannotLock, error.to_string());
            return None;
        }
        Err(error) if namespace.is_empty() => {
            let advice = "set --namespace to the namespace of your locks, or --prefix to one of their prefixes";
            report.miss(WHAT, format!("{error}; {advice}"));
            return None;
        }
        Err(_) => {
            let fact = format!("the user cannot lock in this namespace without `~{namespace}*`");
            report.find(Problem::Rights, fact);
            return None;
        }
    };
    remove(node, &names).await;

    if !lacks.to_lock.is_empty() {
        report.find(
            Problem::Rights,
            format!("the user cannot lock without `{}`", lacks.to_lock.join(" ")),
        );
    }

    Some((key, lacks))
}

async fn lacking_rules(
    locks: &LockManager,
    node: &ServerHandle,
    names: &RecordNames,
) -> Result<Lacks, BackendError> {
    let mut lacks = Lacks::default();
    lacks.try_locking(node, names).await?;

    if locks.restart_wait().is_none() {
        lacks.try_waiting(node, names).await?;
    }
    Ok(lacks)
}

async fn try_lock(
    locks: &LockManager,
    servers: &[&ServerHandle],
    key: &LockKey,
    report: &mut Report,
) {
    if let Err(error) = cycle(locks, key).await {
        report.find(Problem::CannotLock, format!("a test lock failed: {error}"));
    }

    for server in servers {
        if let Ok(names) = RecordNames::of(locks.namespace(), key) {
            remove(server, &names).await;
        }
    }
}

/// Returns a name that no other trial uses.
fn unique() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    format!("doctor-{}-{}", process::id(), now.as_nanos())
}

/// Acquires, extends and releases a lock.
async fn cycle(locks: &LockManager, key: &LockKey) -> Result<(), LockError> {
    let guard = locks.acquire(key.clone(), &LockOptions::new().timeout(Duration::ZERO)).await?;
    guard.extend(guard.remaining().max(Duration::from_millis(100))).await?;
    guard.release().await?;

    // This one is a plain `SET`. Redis 6.2 may refuse it for a lack of replicas, and still let a
    // script write.
    let briefly = LockOptions::new().timeout(Duration::from_millis(500));
    let guard = locks.acquire_unfenced(key.clone(), &briefly).await?;
    guard.release().await?;
    Ok(())
}

async fn polling(locks: &LockManager, lacks: &Lacks, report: &mut Report) {
    let why = match locks.receives_pushes().await {
        _ if !lacks.to_wait.is_empty() => format!("the user lacks `{}`", lacks.to_wait.join(" ")),
        Ok(true) => return,
        Ok(false) => {
            "the user lacks `+subscribe &cl2:*`, or the server or a proxy speaks RESP2".to_owned()
        }
        Err(error) => return report.miss("push notifications", error),
    };

    report.find(
        Problem::Polling,
        format!("waiters poll the server, and are not served in order: {why}"),
    );
}

/// Deletes the test records. They all expire, but a fence would remain for a long time.
async fn remove(server: &ServerHandle, names: &RecordNames) {
    let RecordNames { lock, fence, waiting, .. } = names;
    let _ = query::<Value>(server, command(&["DEL", lock, fence, waiting])).await;
}
