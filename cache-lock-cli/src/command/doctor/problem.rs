//! The table of problems that `cache-lock doctor` looks for.

use std::fmt;

use clap::{ValueEnum, builder::styling::AnsiColor};
use serde::Serialize;

/// How bad a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// Locks do not work, or two holders may have one without a failure of any machine.
    Error,
    /// A failure costs more than it has to, or locks are slow.
    Warning,
    /// Good to know.
    Hint,
}

/// In its colour.
impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (colour, word) = match self {
            Self::Error => (AnsiColor::Red, "error"),
            Self::Warning => (AnsiColor::Yellow, "warning"),
            Self::Hint => (AnsiColor::Cyan, "hint"),
        };
        let style = colour.on_default().bold();
        write!(f, "{style}{word}{style:#}")
    }
}

/// A problem. The comments are a part of `--help`, which ends them without a dot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Problem {
    /// The server is too old
    Version,
    /// The server is a node of a Redis Cluster
    Cluster,
    /// The server is a replica
    ReadOnly,
    /// A trial lock fails
    CannotLock,
    /// The user lacks rules that every lock needs
    Rights,
    /// The server may evict held locks
    Eviction,
    /// The server has evicted keys
    Evicted,
    /// Locks have no expiry
    NoExpiry,
    /// The sentinels cannot fail over
    SentinelQuorum,
    /// The server could not write its data to disk
    SaveFailed,
    /// Waiters get no push notifications
    Polling,
    /// The memory is nearly full
    MemoryFull,
    /// A restart forgets locks
    Persistence,
    /// A crash of the machine forgets the locks of half a minute
    Fsync,
    /// A primary that is cut off goes on granting locks
    MinReplicas,
    /// A replica is behind
    ReplicaLag,
    /// There are fewer than three sentinels
    FewSentinels,
    /// A sentinel of the URL does not answer
    SilentSentinel,
    /// The sentinels have no replica to promote
    NoReplica,
    /// The server's clock and that of this machine differ
    Clock,
    /// Commands have held up the server
    SlowCommands,
    /// A script that hangs cannot be killed soon
    BusyReply,
    /// The server has nearly as many connections as it takes
    Connections,
    /// The server has refused connections
    Rejected,
    /// The server has no limit of memory
    NoMaxmemory,
    /// A crash of the machine forgets the locks of a second
    FsyncDelay,
    /// The user may not count the subscribers of a channel
    SubscriberCount,
}

impl Problem {
    /// How bad it is, and what to do.
    pub(super) fn row(self) -> (Severity, &'static str) {
        use Severity::{Error, Hint, Warning};
        match self {
            Self::Version => (Error, "Update the server: the scripts need Redis 6.2 or Valkey."),
            Self::Cluster => (Warning, "Add no shard, or move the locks to a standalone server."),
            Self::ReadOnly => {
                (Error, "Connect to the primary, or name the sentinels: `redis-sentinel://..`.")
            }
            Self::CannotLock => {
                (Error, "Mend what the server says; until then no lock can be acquired.")
            }
            Self::Rights => (Error, "Give the user these rules."),
            Self::Eviction => (
                Error,
                "Set `maxmemory-policy noeviction`, or give the locks a server of their own.",
            ),
            Self::Evicted => (
                Error,
                "Fence all writes, and give the server more memory or the locks another one.",
            ),
            Self::NoExpiry => (
                Error,
                "Look at each with `cache-lock show`; if nothing holds it, `cache-lock release --force`.",
            ),
            Self::SentinelQuorum => {
                (Error, "Bring the missing sentinels back: without a quorum there is no failover.")
            }
            Self::SaveFailed => {
                (Error, "Look into the server's log, and at its disk: it may refuse all writes.")
            }
            Self::Polling => (
                Warning,
                "Give the user the channels and lists of docs/redis.md, and connect without a proxy that speaks RESP2.",
            ),
            Self::MemoryFull => {
                (Warning, "Raise `maxmemory`, or remove data: a full server refuses new locks.")
            }
            Self::Persistence => (Warning, "Set `appendonly yes`, or fence all writes."),
            Self::Fsync => (Warning, "Set `appendfsync everysec` or `always`."),
            Self::MinReplicas => (
                Warning,
                "Set `min-replicas-to-write 1`, so that a primary that is cut off grants no locks.",
            ),
            Self::ReplicaLag => (
                Warning,
                "Look at the replica and the network: a failover to it loses the last locks.",
            ),
            Self::FewSentinels => {
                (Warning, "Run three sentinels at least, on machines that fail apart.")
            }
            Self::SilentSentinel => (Warning, "Start it, or take it out of the URL."),
            Self::NoReplica => {
                (Warning, "Add a replica: the sentinels have no server to fail over to.")
            }
            Self::Clock => (
                Warning,
                "Let NTP set the clocks: after a failover fencing numbers rise only if they agree.",
            ),
            Self::SlowCommands => (
                Warning,
                "Avoid them, or give the locks a server of their own: each of them holds up all locks.",
            ),
            Self::BusyReply => (
                Warning,
                "Set `busy-reply-threshold 5000` (`lua-time-limit` before version 7), so that a script that hangs can be killed.",
            ),
            Self::Connections => {
                (Warning, "Raise `maxclients`, or use one manager for each process.")
            }
            Self::Rejected => {
                (Warning, "Raise `maxclients`, and look for clients that leak connections.")
            }
            Self::NoMaxmemory => (
                Hint,
                "Set `maxmemory`, so that a full server refuses writes and is not killed by the system.",
            ),
            Self::FsyncDelay => (
                Hint,
                "Set `appendfsync always` if that must not happen; each lock takes longer then.",
            ),
            Self::SubscriberCount => (Hint, "Give the user the rule `+pubsub|numsub`."),
        }
    }

    /// What `--ignore` takes.
    pub(super) fn name(self) -> String {
        // None is hidden.
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}
