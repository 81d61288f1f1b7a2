//! `cache-lock show`.

use std::{fmt::Write as _, process::ExitCode, time::Duration};

use cache_lock::LockKey;

use super::{
    client::connect,
    records::{Lease, LockRecords, read},
    text::{Shown, aligned, json, print},
};
use crate::{error::Error, server::Server};

const AFTER_HELP: &str = "\
With --json, the output has the same format as `cache-lock ls`; `lease` is null if the lock is free.

Exit codes:
  0   the lock is held
  1   the lock is free
  64  an argument is wrong
  69  the server cannot be reached, or refuses the request";

/// The exit code if the lock is free.
const FREE: u8 = 1;

const ENDLESS: &str = "\
The key has no expiry, so the lock stays held after its holder is gone. If nothing holds it, take it away:
`cache-lock release --force KEY`
";

/// Shows the holder, lease, waiters and fencing token of one lock.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// The key, such as `room:42`.
    key: String,
}

pub(crate) async fn run(server: &Server, options: Options) -> ExitCode {
    show(server, &options).await.unwrap_or_else(|error| error.end(server.json))
}

async fn show(server: &Server, options: &Options) -> Result<ExitCode, Error> {
    let locks = connect(server).await?;
    let lock = read(&locks, &LockKey::new(&*options.key)).await?;
    print(&if server.json { json(&lock) } else { described(&lock) });
    Ok(if lock.lease.is_some() { ExitCode::SUCCESS } else { ExitCode::from(FREE) })
}

fn described(lock: &LockRecords) -> String {
    let key = Shown(&lock.key);
    let mut lines = String::new();
    let mut line = |name: &str, value: &str| {
        let _ = writeln!(lines, "  {name}\t{value}");
    };
    if let Some(lease) = &lock.lease {
        line("holder", &lease.held_by());
        for share in &lease.shares {
            line(
                "",
                &format!(
                    "{}, {:.1?} left",
                    share.holder,
                    Duration::from_millis(share.remaining_ms)
                ),
            );
        }
        line("lease", &left(lease));
    }
    line("fence", &lock.fence.map_or("none is known".to_owned(), |fence| fence.to_string()));
    match lock.waiters.as_deref() {
        None => {
            line("waiters", "unknown; the user may not read the list, or its slot is migrating")
        }
        Some([]) => line("waiters", "none"),
        Some(waiters) => {
            for (place, waiter) in waiters.iter().enumerate() {
                let name = if place == 0 { "waiters" } else { "" };
                line(name, &format!("{}. {waiter}", place + 1));
            }
        }
    }
    let state = if lock.lease.is_some() { "held" } else { "free" };
    let endless = lock.lease.as_ref().is_some_and(|lease| lease.remaining_ms.is_none());
    let advice =
        lock.lease.as_ref().and_then(Lease::doubt).unwrap_or(if endless { ENDLESS } else { "" });
    format!("{key} is {state}\n{}{advice}", aligned(&lines))
}

fn left(lease: &Lease) -> String {
    let Some(left) = lease.remaining() else { return "no expiry".to_owned() };
    let more = match lease {
        Lease { kept: true, .. } => {
            "; its holder has finished, and `hold_at_least` or a ticket keeps the lock"
        }
        Lease { retainable: true, .. } => "; the manager may retain it between critical sections",
        _ => "",
    };
    format!("{left:.1?} left, unless it is extended{more}")
}
