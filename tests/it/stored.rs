//! What users have stored still opens, and today's code writes the same forms. Each format has a
//! file. The examples' documents have their own dumps, in `examples/apps/support/dumps`.
//!
//! The records and bytes in these tests are those that releases have written. If a test fails, fix
//! the library or add a migration, and leave the stored form as it is.

mod fleet_groups;
mod flight_marks;
mod labels;
mod locks;
mod namespaces;
mod options;
#[cfg(feature = "quorum")]
mod quorum;
mod recorded_values;
mod shares;
mod tickets;
mod waiting_lists;

use std::{error::Error, process, time::Duration};

use cache_lock::{LockManager, LockManagerBuilder};
use test_support::RedisServer;

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

/// Two owner tokens of another process.
const FIRST: &str = "cl2:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f21";
const SECOND: &str = "cl2:app-7.4242.5f0e3a9c1b2d4e68:9d41c07be35a86f22";
/// The process that the stored owner tokens name.
const PROCESS: &str = "app-7.4242";
/// A fencing token that is far ahead of any clock, so only a stored fence can lead to it.
const FENCE: i64 = 8_000_000_000_000_000;

fn builder() -> LockManagerBuilder {
    LockManager::builder().attempt_timeout(Duration::from_mins(1))
}

async fn connect(server: &RedisServer) -> LockManager {
    builder().connect(&server.url()).await.expect("the server runs")
}

/// Stores a record that outlasts the test.
fn store(server: &RedisServer, key: &str, record: &str) {
    assert_eq!(server.cli(&["SET", key, record, "PX", "3600000"]), "OK");
}

/// Checks the parts of this process's owner token that differ between runs, and replaces them with
/// `MANAGER` and `ID`.
#[track_caller]
fn masked(token: &str) -> String {
    let [version, manager, id] = token.split(':').collect::<Vec<_>>()[..] else {
        panic!("`{token}` does not have three parts")
    };

    let (name, label) = manager.split_at(manager.find('~').unwrap_or(manager.len()));
    let [_host, process_id, nonce] = name.split('.').collect::<Vec<_>>()[..] else {
        panic!("`{name}` is not a host, a process ID and a nonce")
    };
    assert_eq!(process_id, process::id().to_string(), "{token}");
    assert!(nonce.len() == 16 && nonce.chars().all(|c| c.is_ascii_hexdigit()), "{token}");

    let suffix = id.trim_start_matches(|c: char| c.is_ascii_hexdigit());
    assert!(id.len() - suffix.len() > 16, "{token}");

    format!("{version}:MANAGER{label}:ID{suffix}")
}
