//! `cache-lock ls`.

use std::fmt::Write as _;

use cache_lock::LockManager;

use super::{
    client::connect,
    records::{Found, Lease, LockRecords, Search},
    text::{Escaped, aligned, json},
};
use crate::{
    error::Error,
    login::WithoutLogin,
    output::{Output, SUCCESS},
    server::Server,
    stderr::note,
};

const AFTER_HELP: &str = "\
AGE is how long the lock has been held, by the clocks of its holder and of this machine. With `up to`, it includes the \
time that the holder may have waited. LEASE is the time until the lock expires, unless it is extended.

WAITING PROCESSES counts the other processes on the lock's waiting list. Each counts once, however many of its callers \
wait. Callers in the holder's process and processes that poll are not on that list.

With --json, each lock is one line: {\"key\", \"lease\": {\"holder\": {\"host\", \"process\", \"label\"}, \
\"remaining_ms\", \"age_ms\", \"age_includes_wait\", \"kept\", \"retainable\", \"kind\", \"count\", \"shares\": [..], \"limit\", \
\"waiting_writer\"}, \"fence\", \
\"waiters\": [..]}. `kind` is exclusive, read or permit. `holder` is null for other libraries, \
`age_ms` is null if the age is unknown, and `remaining_ms` is null if the key has no expiry. `label` is left out if the holder has none.

The server's user needs `+scan +eval +getrange +get +pttl +zrange`, and on a cluster `+cluster|slots`. Without \
`+time`, more ages are upper bounds.

Exit codes:
  0   the list has all locks that the user may read, even if it is empty
  64  an argument is wrong
  69  the server cannot be reached, or the list is incomplete: a node or a command is refused
  74  the output cannot be written";

/// Lists the locks that are held.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct Options {
    /// A glob that the server matches against the keys, such as `room:*`.
    #[arg(default_value = "*", value_parser = WithoutLogin)]
    pattern: String,
    /// Also lists the locks of other libraries: all strings of up to 128 bytes that have an expiry
    /// or a fencing token. Some of them may not be locks.
    #[arg(long)]
    all: bool,
}

pub(crate) async fn run(server: &Server, options: &Options) -> Result<Output, Error> {
    let locks = connect(server).await?;
    let search = Search {
        namespace: locks.namespace(),
        pattern: &options.pattern,
        foreign: options.all,
        most: None,
    };
    let (found, mut gaps) = search_all(&locks, &search).await?;

    // For a user who is limited to some keys, a list of those keys is complete.
    let is_limited = found.denied > 0 && found.why.contains("permissions to access");
    if is_limited {
        note(&format!(
            "keys that the user may not read, and that are not listed: {}\n",
            found.denied
        ));
    } else if found.denied > 0 {
        gaps.push(Error::Unreadable { why: found.why });
    }

    let mut text = String::new();
    if server.json {
        text = found.locks.iter().map(json).collect();
    } else if !found.locks.is_empty() {
        text = table(&found.locks);
    } else if gaps.is_empty() && !is_limited {
        note_no_lock(server, &options.pattern, found.strings);
    }

    let exit_code = gaps.last().map_or(SUCCESS, Error::exit_code);
    Ok(Output { text, gaps, exit_code })
}

/// Searches all servers. Also returns the errors that leave the result incomplete.
async fn search_all(
    locks: &LockManager,
    search: &Search<'_>,
) -> Result<(Found, Vec<Error>), Error> {
    let (servers, unknown) = locks.servers().await;
    let mut gaps: Vec<_> = unknown.into_iter().map(Error::UnknownNodes).collect();

    if locks.restart_wait().is_some() {
        let found = search.run_on_quorum(&servers).await?;
        return Ok((found, gaps));
    }

    let mut found = Found::default();
    for primary in servers.iter().filter(|server| !server.is_replica) {
        match search.run(primary).await {
            Ok(more) => found.add(more),
            Err(error) if !primary.is_node() => return Err(error),
            Err(error) => gaps.push(Error::Node(Box::new(error))),
        }
    }

    found.sort();
    Ok((found, gaps))
}

fn note_no_lock(server: &Server, pattern: &str, strings: u64) {
    let prefix = Escaped(pattern.trim_end_matches(':'));
    let is_glob = pattern.contains(['*', '?', '[']);
    let hint = if is_glob { String::new() } else { format!("; for a prefix, write `{prefix}:*`") };

    note(&format!("no lock is held{} (keys checked: {strings}){hint}\n", server.place()));
}

/// Names a few labels of the readers or permits. `show` lists all holders.
fn shared_by(lease: &Lease) -> String {
    const NAMED: usize = 3;
    let labels = lease.labels();
    let named: Vec<_> = labels.iter().take(NAMED).map(|label| Escaped(label).to_string()).collect();
    let named = named.join(", ");

    match labels.len() {
        0 => lease.held_by(),
        1..=NAMED => format!("{} ({named})", lease.held_by()),
        _ => format!("{} ({named} and others)", lease.held_by()),
    }
}

fn table(locks: &[LockRecords]) -> String {
    let mut lines = "KEY\tHOLDER\tAGE\tLEASE\tWAITING PROCESSES\tFENCE\n".to_owned();
    for lock in locks {
        let Some(lease) = &lock.lease else { continue };
        let holder = match &lease.holder {
            _ if !lease.shares.is_empty() => shared_by(lease),
            Some(holder) if lease.kept => format!("{holder}, kept"),
            Some(holder) => holder.to_string(),
            None => "foreign".to_owned(),
        };
        let age = lease.age().unwrap_or("unknown".to_owned());
        let left = lease.remaining().map_or("NO EXPIRY".to_owned(), |left| format!("{left:.1?}"));
        let waiters = lock.waiters.as_ref().map_or("?".to_owned(), |list| list.len().to_string());
        let fence = lock.fence.map_or("-".to_owned(), |fence| fence.to_string());
        let _ =
            writeln!(lines, "{}\t{holder}\t{age}\t{left}\t{waiters}\t{fence}", Escaped(&lock.key));
    }

    aligned(&lines)
}
