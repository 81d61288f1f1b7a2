//! Checks the server's `INFO` output.

use cache_lock::{BackendErrorKind, private::records::ServerHandle};
use redis::{FromRedisValue, InfoDict};

use super::{problem::Problem, report::Report};
use crate::{
    command::client::{command, query},
    error::Error,
    shown,
};

/// The first version whose `SET` accepts `NX` and `GET` together, which the scripts need.
const OLDEST: (u32, u32) = (6, 2);
/// The fraction of a limit at which usage is reported as near that limit.
const NEARLY_FULL: f64 = 0.9;
/// The seconds that a replica may be silent. This is the default of `min-replicas-max-lag`.
const MAX_LAG_SECONDS: u64 = 10;
/// The bytes that a replica may lag behind. A grant takes about 300. A higher limit hides more
/// locks that a failover would lose, and a lower one warns of a busy but healthy replica.
const MAX_LAG_BYTES: u64 = 1 << 20;

pub(super) async fn check(server: &ServerHandle, report: &mut Report) {
    match query::<InfoDict>(server, command(&["INFO"])).await {
        Ok(info) => {
            version(&info, report);
            activity(&info, report);
            memory(&info, report);
            policy(&info, report);
            evictions(&info, report);
            persistence(&info, report);
            if !server.is_replica {
                replication(&info, report);
            }
            connections(&info, report);
        }
        Err(error) => {
            check_policy_alone(server, report).await;
            report.miss("memory, persistence, replication and connections, by INFO", error)
        }
    }
}

/// Sends what a manager sends, for a user who may not run all of `INFO`.
pub(super) async fn check_policy_alone(server: &ServerHandle, report: &mut Report) {
    match query::<InfoDict>(server, command(&["INFO", "memory"])).await {
        Ok(info) => policy(&info, report),
        Err(Error::Server(error)) if error.kind() == BackendErrorKind::Denied => {
            report.find(Problem::UnknownEviction, "the user may not read the eviction policy");
        }
        Err(_) => {}
    }
}

/// Reads a field on which a check depends. Without it, the check is reported as not run.
fn required<T: FromRedisValue>(
    info: &InfoDict,
    field: &str,
    check: &'static str,
    report: &mut Report,
) -> Option<T> {
    let value = info.get(field);
    if value.is_none() {
        report.miss(check, format!("INFO does not report `{field}`"));
    }
    value
}

fn version(info: &InfoDict, report: &mut Report) {
    let Some(version) = required::<String>(info, "redis_version", "the version", report) else {
        return;
    };

    let numbers = version.split('.').map_while(|number| number.parse::<u32>().ok());
    match numbers.collect::<Vec<_>>()[..] {
        [major, minor, ..] if (major, minor) >= OLDEST => {}
        [_, _, ..] => report.find(Problem::Version, format!("the server has version {version}")),
        _ => report.miss("the version", format!("`{version}` has an unknown format")),
    }

    // Valkey also names the version of Redis that it is compatible with.
    let valkey = info.get::<String>("valkey_version").map(|version| format!("Valkey {version}"));
    report.figure("version", valkey.unwrap_or_else(|| format!("Redis {version}")));
}

fn activity(info: &InfoDict, report: &mut Report) {
    copy(
        info,
        report,
        &[
            ("uptime_in_seconds", "uptime_seconds"),
            ("instantaneous_ops_per_sec", "commands_per_second"),
            ("expired_keys", "expired_keys"),
            ("role", "role"),
        ],
    );

    if let Some(hits) = info.get::<f64>("keyspace_hits")
        && let Some(misses) = info.get::<f64>("keyspace_misses")
        && hits + misses > 0.0
    {
        report.figure("hit_ratio", rounded(hits / (hits + misses)));
    }
}

fn memory(info: &InfoDict, report: &mut Report) {
    let Some(used) = required::<f64>(info, "used_memory", "memory", report) else { return };
    let Some(most) = required::<f64>(info, "maxmemory", "memory", report) else { return };

    let mebibytes = |bytes: f64| rounded(bytes / f64::from(1 << 20));
    report.figure("memory_mib", mebibytes(used));
    if most == 0.0 {
        report.find(Problem::NoMaxmemory, "the server has no memory limit");
        return;
    }
    report.figure("maxmemory_mib", mebibytes(most));

    if used >= NEARLY_FULL * most {
        let percent = (100.0 * used / most).round();
        report.find(Problem::MemoryFull, format!("{percent} % of `maxmemory` is in use"));
    }
}

fn policy(info: &InfoDict, report: &mut Report) {
    // Some managed servers have a limit, but do not report it.
    let may_have_limit = info.get::<u64>("maxmemory") != Some(0);
    let policy = required::<String>(info, "maxmemory_policy", "the eviction policy", report);
    if may_have_limit && let Some(policy) = policy.filter(|policy| policy != "noeviction") {
        let fact = format!("the server may evict held locks (`maxmemory-policy {policy}`)");
        report.find(Problem::Eviction, fact);
    }
}

fn evictions(info: &InfoDict, report: &mut Report) {
    if let Some(evicted) = required::<u64>(info, "evicted_keys", "past evictions", report) {
        report.figure("evicted_keys", evicted);
        if evicted > 0 {
            let fact = format!(
                "the server has evicted {evicted} keys since it started; held locks may be among them"
            );
            report.find(Problem::Evicted, fact);
        }
    }
}

fn persistence(info: &InfoDict, report: &mut Report) {
    if required::<u8>(info, "aof_enabled", "persistence", report) == Some(0) {
        let fact = "a restart loses the locks acquired since the last snapshot (`appendonly no`)";
        report.find(Problem::Persistence, fact);
    }
    for (field, what) in
        [("rdb_last_bgsave_status", "snapshot"), ("aof_last_write_status", "append-only file")]
    {
        let status = required::<String>(info, field, "persistence", report);
        if status.is_some_and(|status| status != "ok") {
            report.find(Problem::SaveFailed, format!("the server could not write its {what}"));
        }
    }
}

fn replication(info: &InfoDict, report: &mut Report) {
    if required::<String>(info, "role", "replication", report).is_some_and(|role| role != "master")
    {
        report.find(Problem::ReadOnly, "the server is a replica, so it cannot grant locks");
    }

    let Some(replicas) = required::<u64>(info, "connected_slaves", "replication", report) else {
        return;
    };
    report.figure("replicas", replicas);
    if replicas == 0 {
        return;
    }

    // The server reports this field only if it requires replicas.
    if info.get::<u64>("min_slaves_good_slaves").is_none() {
        let fact = "the server keeps granting locks when it has lost its replicas (`min-replicas-to-write 0`)";
        report.find(Problem::MinReplicas, fact);
    }

    let written = required(info, "master_repl_offset", "replication", report).unwrap_or(0);
    for number in 0..replicas {
        if let Some(replica) =
            required::<String>(info, &format!("slave{number}"), "replication", report)
        {
            replica_lag(&replica, written, report);
        }
    }
}

/// Compares a replica's line of `INFO` with the offset that the primary has `written`.
fn replica_lag(replica: &str, written: u64, report: &mut Report) {
    let field = |name: &str| {
        replica.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
    };
    let count = |name| field(name).and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
    let lag = count("lag");
    let behind = written.saturating_sub(count("offset"));

    if field("state") != Some("online") || lag >= MAX_LAG_SECONDS || behind >= MAX_LAG_BYTES {
        let address = shown::address(field("ip").unwrap_or("?"), field("port").unwrap_or("?"));
        let fact = format!(
            "the replica {address} is {behind} bytes behind, and last responded {lag} s ago"
        );
        report.find(Problem::ReplicaLag, fact);
    }
}

fn connections(info: &InfoDict, report: &mut Report) {
    if let Some(clients) = required::<u64>(info, "connected_clients", "connections", report)
        && let Some(most) = required::<u64>(info, "maxclients", "connections", report)
    {
        report.figure("connections", clients);
        report.figure("maxclients", most);
        if clients as f64 >= NEARLY_FULL * most as f64 {
            let fact = format!("{clients} of {most} connections are in use");
            report.find(Problem::Connections, fact);
        }
    }

    if let Some(rejected) = required::<u64>(info, "rejected_connections", "connections", report) {
        report.figure("rejected_connections", rejected);
        if rejected > 0 {
            let fact = format!(
                "the server has refused {rejected} connections since it started, because it was at its connection limit"
            );
            report.find(Problem::Rejected, fact);
        }
    }
}

/// Copies fields into the report unchanged.
fn copy(info: &InfoDict, report: &mut Report, fields: &[(&str, &'static str)]) {
    for &(field, name) in fields {
        match (info.get::<u64>(field), info.get::<String>(field)) {
            (Some(number), _) => report.figure(name, number),
            (None, Some(text)) => report.figure(name, text),
            (None, None) => {}
        }
    }
}

/// Rounds to three digits.
fn rounded(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}
