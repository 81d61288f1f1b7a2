//! Checks the slow log, and the settings that only `CONFIG GET` returns.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cache_lock::private::records::ServerHandle;
use redis::Value;

use super::{problem::Problem, report::Report};
use crate::{
    command::client::{command, query},
    error::Error,
};

/// In microseconds. A lock request times out after one second, so a higher limit warns only when
/// requests nearly fail. A lower one reports commands that do no harm.
const SLOW: u64 = 100_000;
/// How many entries of the slow log are read. The server keeps 128 by default.
const LAST: &str = "128";
const DAY: Duration = Duration::from_hours(24);
/// The longest acceptable time that a script may run before it can be killed, in milliseconds. A
/// lower limit would come near the server's default of 5 s, and a higher one accepts longer stalls.
const BUSY: u64 = 10_000;

pub(super) async fn check(server: &ServerHandle, report: &mut Report) {
    if let Err(error) = settings(server, report).await {
        report.miss("appendfsync and busy-reply-threshold, by CONFIG GET", error);
    }

    match query::<Vec<Value>>(server, command(&["SLOWLOG", "GET", LAST])).await {
        Ok(entries) => {
            let slow: Vec<_> = entries.iter().filter_map(read_slow).collect();
            if slow.len() < entries.len() {
                report.miss("slow commands, by SLOWLOG", "some entries have an unknown format");
            }
            slow_commands(&slow, report);
        }
        Err(error) => report.miss("slow commands, by SLOWLOG", error),
    }
}

async fn settings(server: &ServerHandle, report: &mut Report) -> Result<(), Error> {
    let appends = setting(server, "appendonly", report).await?.is_some_and(|value| value == "yes");
    match setting(server, "appendfsync", report).await?.as_deref() {
        Some("no") if appends => {
            let fact = "a machine crash loses the locks acquired in the last half minute (`appendfsync no`)";
            report.find(Problem::Fsync, fact);
        }
        Some("everysec") if appends => {
            let fact = "a machine crash loses the locks acquired in the last second or two (`appendfsync everysec`)";
            report.find(Problem::FsyncDelay, fact);
        }
        _ => {}
    }

    if appends
        && setting(server, "no-appendfsync-on-rewrite", report).await?.as_deref() == Some("yes")
    {
        let fact = "a machine crash during a snapshot or a rewrite loses the locks acquired in the last half minute, whatever `appendfsync` is (`no-appendfsync-on-rewrite yes`)";
        report.find(Problem::FsyncRewrite, fact);
    }

    // All versions accept this name.
    let limit = setting(server, "lua-time-limit", report)
        .await?
        .and_then(|limit| limit.parse::<u64>().ok());
    if let Some(limit) = limit.filter(|limit| *limit == 0 || *limit > BUSY) {
        let when = if limit == 0 {
            "never be killed".to_owned()
        } else {
            format!("be killed only after {limit} ms")
        };
        report.find(Problem::BusyReply, format!("a script that hangs can {when}"));
    }

    Ok(())
}

async fn setting(
    server: &ServerHandle,
    name: &str,
    report: &mut Report,
) -> Result<Option<String>, Error> {
    let mut found: HashMap<String, String> =
        query(server, command(&["CONFIG", "GET", name])).await?;

    if !found.contains_key(name) {
        report.miss("a setting", format!("CONFIG GET does not report `{name}`"));
    }
    Ok(found.remove(name))
}

struct SlowCommand<'a> {
    /// In seconds since the Unix epoch.
    timestamp: u64,
    microseconds: u64,
    arguments: &'a [Value],
}

/// Servers differ in the fields that follow the arguments.
fn read_slow(entry: &Value) -> Option<SlowCommand<'_>> {
    let [_, Value::Int(time), Value::Int(microseconds), rest @ ..] = entry.as_sequence()? else {
        return None;
    };
    let arguments = rest.iter().find_map(Value::as_sequence).unwrap_or_default();

    Some(SlowCommand {
        timestamp: time.unsigned_abs(),
        microseconds: microseconds.unsigned_abs(),
        arguments,
    })
}

fn slow_commands(slow: &[SlowCommand<'_>], report: &mut Report) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let yesterday = now.saturating_sub(DAY).as_secs();
    let recent = slow.iter().filter(|command| command.timestamp >= yesterday);
    let slow: Vec<_> = recent.filter(|command| command.microseconds >= SLOW).collect();
    let Some(slowest) = slow.iter().max_by_key(|command| command.microseconds) else {
        return;
    };

    // The other arguments may be secrets.
    let name = match slowest.arguments.first() {
        Some(Value::BulkString(name)) => String::from_utf8_lossy(name).to_uppercase(),
        _ => "one".to_owned(),
    };
    let fact = format!(
        "commands that took longer than {} ms in the last day: {}; {name} took {} ms",
        SLOW / 1000,
        slow.len(),
        slowest.microseconds / 1000
    );
    report.find(Problem::SlowCommands, fact);
}
