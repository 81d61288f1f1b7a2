//! What a run needs to know of its servers, with or without their drivers.

use crate::url::ServerUrl;

/// A server that does not respond within this timeout counts as unreachable.
#[cfg(any(feature = "mongodb", feature = "redis"))]
pub(crate) const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(4);

/// The Redis commands to include in the total.
pub type Counted = &'static [&'static str];

/// Script calls. The server counts a command that a script calls together with the same command
/// from a client, so plain commands cannot be attributed.
pub const SCRIPTS: Counted = &["eval", "evalsha"];

/// The commands that `cache-lock` sends, apart from connection setup. Scripts acquire, pass, extend
/// and release locks, and a process that has to wait subscribes to its channel. The count includes
/// the one EVAL with which each new connection probes what scripts may do.
pub const SENT_FOR_LOCKS: Counted = &["eval", "evalsha", "subscribe"];

/// A configured server cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct Unusable(pub(crate) String);

#[cfg(any(feature = "mongodb", feature = "redis"))]
pub(crate) fn timeout_message() -> String {
    format!("no response within {CONNECT_TIMEOUT:?}")
}

/// Builds the error for an unusable server. `what` is the kind of server, such as "Redis".
#[must_use]
pub fn unusable(what: &str, url: &ServerUrl, reason: &str) -> Unusable {
    Unusable(format!("{what} at {url} cannot be used: {reason}"))
}
