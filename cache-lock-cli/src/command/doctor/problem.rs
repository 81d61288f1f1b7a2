//! The table of problems that `cache-lock doctor` looks for.

use std::fmt;

use clap::{ValueEnum, builder::styling::AnsiColor};
use serde::Serialize;

/// How serious a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Severity {
    /// Locks do not work, or two holders may have the same lock although no machine has failed.
    Error,
    /// A failure does avoidable damage, or locks are slow.
    Warning,
    /// For information only.
    Hint,
}

/// Writes the severity in colour.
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

/// A problem. The variants' comments appear in `--help`, so they end without a full stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Problem {
    /// The URL or the namespace is probably not what was meant
    Input,
    /// The server is too old
    Version,
    /// The cluster is down, or its nodes are not known
    Cluster,
    /// Some slots of the cluster have no primary that can be reached
    UnreachablePrimary,
    /// A node that has no slots does not respond, or the cluster reports a failed node
    SilentNode,
    /// Slots of the cluster are migrating
    OpenSlots,
    /// A server of the quorum does not respond, refuses locks, or has just started
    QuorumServer,
    /// The clocks of the quorum's servers differ by `restart_wait` or more
    QuorumClocks,
    /// A server of the quorum has replicas, or is a replica
    QuorumReplicas,
    /// The quorum does not wait after a restart
    RestartWait,
    /// The server is a replica
    ReadOnly,
    /// A test lock fails
    CannotLock,
    /// The user lacks ACL rules that every lock needs
    Rights,
    /// The server may evict held locks
    Eviction,
    /// The server has evicted keys
    Evicted,
    /// Locks have no expiry
    NoExpiry,
    /// The sentinels cannot fail over
    SentinelQuorum,
    /// The sentinels name different primaries
    SentinelsDisagree,
    /// Too few sentinels for a failover are known to run
    UnconfirmedSentinels,
    /// The server could not write its data to disk
    SaveFailed,
    /// Waiters get no push notifications
    Polling,
    /// The memory is nearly full
    MemoryFull,
    /// A restart loses locks
    Persistence,
    /// A machine crash loses the locks of the last half minute
    Fsync,
    /// An isolated primary keeps granting locks
    MinReplicas,
    /// A replica is behind
    ReplicaLag,
    /// There are fewer than three sentinels
    FewSentinels,
    /// A sentinel in the URL does not respond
    SilentSentinel,
    /// The sentinels have no replica to promote
    NoReplica,
    /// The server's clock differs from this machine's clock
    Clock,
    /// Slow commands have blocked the server
    SlowCommands,
    /// A script that hangs cannot be killed soon
    BusyReply,
    /// The server is near its connection limit
    Connections,
    /// The server has refused connections
    Rejected,
    /// The server has no memory limit
    NoMaxmemory,
    /// A machine crash loses the locks of the last second
    FsyncDelay,
    /// The user may not count the subscribers of a channel
    SubscriberCount,
    /// The user lacks the ACL rules for `fleet`
    FleetRights,
}

impl Problem {
    /// Returns the severity and the advice.
    pub(super) fn row(self) -> (Severity, &'static str) {
        use Severity::{Error, Hint, Warning};

        match self {
            Self::Input => (
                Error,
                "Correct it for all processes. If that changes the namespace or the servers, stop them all first.",
            ),
            Self::Version => (Error, "Update the server: the scripts need Redis 6.2 or Valkey."),
            Self::Cluster => (Warning, "Inspect the cluster with `redis-cli --cluster check`."),
            Self::UnreachablePrimary => (
                Error,
                "Start the node, or have it announce an address that clients can reach (`cluster-announce-ip`, `cluster-announce-port`). Until then, no lock in its slots can be acquired.",
            ),
            Self::SilentNode => (
                Warning,
                "Start the node, and check that clients can reach the address that it announces.",
            ),
            Self::OpenSlots => {
                (Warning, "Wait for the migration, or finish it with `redis-cli --cluster fix`.")
            }
            Self::QuorumServer => {
                (Warning, "Repair the server or wait for it, before you stop another one.")
            }
            Self::QuorumClocks => (
                Error,
                "Synchronize the clocks with NTP. Otherwise fencing tokens can fall after a restart without data.",
            ),
            Self::QuorumReplicas => (
                Error,
                "Remove the replicas: after a failover, a new process would trust a server that lacks votes.",
            ),
            Self::RestartWait => (
                Warning,
                "Remove `restart_wait=0`, unless every server has `appendonly yes` and `appendfsync always`.",
            ),
            Self::ReadOnly => {
                (Error, "Connect to the primary, or through the sentinels: `redis-sentinel://..`.")
            }
            Self::CannotLock => (
                Error,
                "Fix the reported error, or wait if it is temporary. Until then, no lock can be acquired.",
            ),
            Self::Rights => (Error, "Give the user these ACL rules."),
            Self::Eviction => (
                Error,
                "Set `maxmemory-policy noeviction`, or move the locks to a dedicated server.",
            ),
            Self::Evicted => {
                (Error, "Fence all writes, and add memory or move the locks to another server.")
            }
            Self::NoExpiry => (
                Error,
                "Inspect each lock with `cache-lock show`. If nothing holds it, run `cache-lock release --force`.",
            ),
            Self::SentinelQuorum => {
                (Error, "Bring the missing sentinels back: without a quorum there is no failover.")
            }
            Self::SentinelsDisagree => (
                Error,
                "Unless a failover is in progress, correct their `sentinel monitor`. Until then, two processes may hold the same lock.",
            ),
            Self::UnconfirmedSentinels => (
                Warning,
                "Give the sentinels' user the ACL rule `+sentinel|ckquorum`, or name all sentinels in the URL.",
            ),
            Self::SaveFailed => {
                (Error, "Check the server's log and disk. The server may refuse all writes.")
            }
            Self::Polling => (
                Warning,
                "Give the user the ACL rules for channels and waiting lists in docs/redis/acl.md, and avoid proxies that only speak RESP2.",
            ),
            Self::MemoryFull => {
                (Warning, "Raise `maxmemory`, or remove data: a full server refuses new locks.")
            }
            Self::Persistence => (Warning, "Set `appendonly yes`, or fence all writes."),
            Self::Fsync => (Warning, "Set `appendfsync everysec` or `always`."),
            Self::MinReplicas => (
                Warning,
                "Set `min-replicas-to-write 1`, so that an isolated primary grants no locks.",
            ),
            Self::ReplicaLag => (
                Warning,
                "Check the replica and the network. A failover to this replica loses the most recent locks.",
            ),
            Self::FewSentinels => {
                (Warning, "Run at least three sentinels, on machines that fail independently.")
            }
            Self::SilentSentinel => (Warning, "Start the sentinel, or remove it from the URL."),
            Self::NoReplica => (
                Warning,
                "Start or add a replica whose `replica-priority` is not 0: the sentinels have no server to fail over to.",
            ),
            Self::Clock => (
                Warning,
                "Synchronize the clocks with NTP. Fencing tokens keep increasing after a failover only if the clocks agree.",
            ),
            Self::SlowCommands => (
                Warning,
                "Avoid these commands, or move the locks to a dedicated server. Each slow command delays all locks.",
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
                "Set `appendfsync always` if that is unacceptable. It makes each lock slower.",
            ),
            Self::SubscriberCount => (Hint, "Give the user the ACL rule `+pubsub|numsub`."),
            Self::FleetRights => {
                (Hint, "If your program uses `fleet`, give the user these ACL rules.")
            }
        }
    }

    /// The name that `--ignore` accepts.
    pub(super) fn name(self) -> String {
        // No variant is hidden, so each has a name.
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}
