//! Warns if an `exec` waits inside another one of the same key.
//!
//! The outer `exec` keeps its lock until the inner one ends. Even two readers then deadlock as soon
//! as a writer waits, since a waiting writer keeps new readers out.
//!
//! It is only a warning: a background process also inherits the variables of an `exec` that has
//! ended, and the inner `exec` may use another server.

use std::{env, future::pending, time::Duration};

use super::Options;
use crate::{
    error::Warning,
    server::{OUTER_NAMESPACE, Server},
};

/// The variable in which a command gets the key of its lock.
pub(super) const KEY: &str = "CACHE_LOCK_KEY";

/// A nested reader that gets its lock needs far less time than this, so a much shorter wait would
/// warn of calls that succeed. A longer one leaves a deadlock unexplained for longer.
const LONG_WAIT: Duration = Duration::from_secs(2);

/// Runs beside the acquisition.
pub(super) async fn warn_of_long_wait(server: &Server, options: &Options) -> ! {
    let is_same_key = env::var(KEY).is_ok_and(|outer| outer == options.key);
    let is_same_namespace = env::var(OUTER_NAMESPACE).unwrap_or_default() == server.namespace();

    if is_same_key && is_same_namespace {
        tokio::time::sleep(LONG_WAIT).await;
        Warning::Nested { key: options.key.clone() }.report(server.json);
    }

    pending().await
}
