//! `cache-lock show`.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use cache_lock::{LockKey, LockKind};
use serde::Serialize;

use super::{
    client::connect,
    mistyped,
    records::{
        Lease, LockRecords, read,
        values::{self, RecordedValue},
    },
    text::{Escaped, aligned, json},
};
use crate::{
    error::{Error, Warning},
    login::WithoutLogin,
    output::{Output, SUCCESS},
    server::Server,
};

const AFTER_HELP: &str = "\
It also mentions the values that single flights have recorded for the key, in the versions 0 to 100.

With --json, the output has the same format as `cache-lock ls`; `lease` is null if the lock is free. It adds \
\"values\": [{\"version\", \"remaining_ms\"}], which is null if they cannot be read.

Exit codes:
  0   the lock is held
  1   the lock is free
  64  an argument is wrong
  69  the server cannot be reached, or refuses the request
  74  the output cannot be written";

/// The exit code if the lock is free.
const FREE: u8 = 1;

/// Callers in the holder's process are not on the waiting list, and the callers of another process
/// count as one.
const WAITING: &str = "waiting processes";

const ENDLESS: &str = "\
The key has no expiry, so the lock stays held after its holder is gone. If nothing holds it, take it away:
`cache-lock release --force KEY`
";

/// Shows the holder, age, lease, waiting processes and fencing token of one lock.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// The key, such as `room:42`.
    #[arg(value_parser = WithoutLogin)]
    key: String,
}

#[derive(Serialize)]
struct Shown<'a> {
    #[serde(flatten)]
    lock: &'a LockRecords,
    values: Option<Vec<RecordedValue>>,
}

pub(crate) async fn run(server: &Server, options: &Options) -> Result<Output, Error> {
    let locks = connect(server).await?;
    let key = LockKey::new(&*options.key);
    let lock = read(&locks, &key).await?;
    let shown = Shown { lock: &lock, values: values::read(&locks, &key).await };

    let has_values = shown.values.iter().flatten().next().is_some();
    let is_in_use = lock.lease.is_some() || lock.fence.is_some() || has_values;

    let mut is_mistyped = false;
    if !is_in_use && let Some(explanation) = mistyped::explanation(&options.key, locks.namespace())
    {
        Warning::Logged(explanation).report(server.json);
        is_mistyped = true;
    }

    let text = if server.json {
        json(&shown)
    } else if is_mistyped {
        format!("no held lock has exactly the key {}{}\n", Escaped(&lock.key), server.place())
    } else {
        described(&shown, server)
    };
    let exit_code = if lock.lease.is_some() { SUCCESS } else { FREE };
    Ok(Output::new(text, exit_code))
}

fn described(shown: &Shown<'_>, server: &Server) -> String {
    let lock = shown.lock;
    let key = Escaped(&lock.key);
    let state =
        if lock.lease.is_some() { "held".to_owned() } else { format!("free{}", server.place()) };
    let advice = lock.lease.as_ref().and_then(advice).unwrap_or_default();

    format!("{key} is {state}\n{}{advice}", details(shown))
}

fn advice(lease: &Lease) -> Option<&'static str> {
    let is_endless = lease.remaining_ms.is_none();
    lease.foreign_value_warning().or(is_endless.then_some(ENDLESS))
}

/// The table of holders, lease, fence, waiting processes and recorded values.
fn details(Shown { lock, values }: &Shown<'_>) -> String {
    let mut lines = String::new();
    let mut line = |name: &str, value: &str| {
        let _ = writeln!(lines, "  {name}\t{value}");
    };

    if let Some(lease) = &lock.lease {
        match lease.limit {
            Some(limit) => line("permits", &format!("{} of {limit} in use", lease.count)),
            None => line("holder", &lease.held_by()),
        }
        for holder in by_process(lease) {
            line("", &holder);
        }
        if let Some(writer) = &lease.waiting_writer {
            line("writer", &format!("{writer} is waiting, so no new reader or permit is admitted"));
        }
        line("age", &age(lease));
        line("lease", &left(lease));
    }

    line("fence", &lock.fence.map_or("none is known".to_owned(), |fence| fence.to_string()));

    match lock.waiters.as_deref() {
        None => line(WAITING, "unknown; the user may not read the list, or its slot is migrating"),
        Some([]) => line(WAITING, "none on the waiting list"),
        Some(waiters) => {
            for (place, waiter) in waiters.iter().enumerate() {
                let name = if place == 0 { WAITING } else { "" };
                line(name, &format!("{}. {waiter}", place + 1));
            }
        }
    }

    for value in values.iter().flatten() {
        line("recorded value", &recorded(value));
    }

    aligned(&lines)
}

fn age(lease: &Lease) -> String {
    match lease.age() {
        Some(age) if lease.age_includes_wait => {
            format!("{age}, which includes any wait for the lock")
        }
        Some(age) => age,
        None if lease.holder.is_none() => "unknown".to_owned(),
        None => {
            "unknown; the holder's version does not record it, or its clock is ahead".to_owned()
        }
    }
}

fn recorded(RecordedValue { version, remaining_ms }: &RecordedValue) -> String {
    let left = remaining_ms.map(Duration::from_millis);
    let left = left.map_or("no expiry".to_owned(), |left| format!("{left:.1?} left"));

    if *version == 0 { left } else { format!("{left}, for flights with `version({version})`") }
}

/// One line for each process that has shares.
fn by_process(lease: &Lease) -> Vec<String> {
    let mut processes = BTreeMap::<_, Vec<_>>::new();
    for share in &lease.shares {
        processes.entry(share.holder.to_string()).or_default().push(share.remaining_ms);
    }

    let noun = if lease.kind == LockKind::Permit { "permits" } else { "managers" };
    let describe = |(process, left): (String, Vec<u64>)| {
        let longest = Duration::from_millis(left.iter().copied().max().unwrap_or_default());
        match left.len() {
            1 => format!("{process}, {longest:.1?} left"),
            count => format!("{process}: {count} {noun}, up to {longest:.1?} left"),
        }
    };
    processes.into_iter().map(describe).collect()
}

fn left(lease: &Lease) -> String {
    let Some(left) = lease.remaining() else { return "no expiry".to_owned() };
    let more = match lease {
        Lease { kept: true, .. } => {
            "; its holder has ended, and `hold_at_least`, a ticket or the lock delay keeps the lock"
        }
        Lease { retainable: true, .. } => "; the manager may retain it between critical sections",
        _ => "",
    };

    format!("{left:.1?} left, unless it is extended{more}")
}
