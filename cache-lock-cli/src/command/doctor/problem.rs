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
    /// The user may not read the eviction policy
    UnknownEviction,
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
    /// Fences take a quarter of the memory limit or more
    Fences,
    /// A restart loses locks
    Persistence,
    /// A machine crash loses the locks of the last half minute
    Fsync,
    /// A machine crash during a snapshot or a rewrite loses the locks of the last half minute
    FsyncRewrite,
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

/// The last steps of each remedy that has these words. A setting that a replica lacks is gone after
/// a failover, and one that is not saved is gone after a restart.
const LAST_STEPS: [(&str, &str); 2] = [
    (
        "CONFIG SET",
        "Finally, save the setting with `CONFIG REWRITE`, or wherever you configure the server. Do the same on each replica.",
    ),
    (
        "ACL SETUSER",
        "Finally, save the rules with `CONFIG REWRITE`, or with ACL SAVE if there is an ACL file. Do the same on each server that has this user.",
    ),
];

/// Comes first in a remedy that moves the locks.
const BEFORE_A_MOVE: &str =
    "Locks on different servers do not exclude each other, so stop all processes before any move.";

impl Problem {
    pub(super) fn severity(self) -> Severity {
        self.row().0
    }

    /// The steps of the remedy in a safe order, and their effect on the server's other clients.
    pub(super) fn advice(self) -> String {
        let (_, remedy) = self.row();
        let first_step = remedy.contains("move the locks").then_some(BEFORE_A_MOVE);
        let last_step =
            LAST_STEPS.iter().find(|(words, _)| remedy.contains(words)).map(|(_, step)| *step);

        Vec::from_iter([first_step, Some(remedy), last_step].into_iter().flatten()).join(" ")
    }

    fn row(self) -> (Severity, &'static str) {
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
                "Start the node, or have it announce an address that all clients and nodes can reach (`cluster-announce-ip`, `cluster-announce-port`). Until then, no lock in its slots can be acquired.",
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
                "Synchronize the clocks with NTP, gradually or while no lock is held, since a step forward makes all keys expire early. While they differ, fencing tokens can fall after a restart without data.",
            ),
            Self::QuorumReplicas => (
                Error,
                "After a failover, a new process would trust a server that lacks votes. If other data needs the replicas, move the locks to servers without any. Otherwise remove the replicas.",
            ),
            Self::RestartWait => (
                Warning,
                "Unless every server already syncs each write to disk, replace the 0 in `restart_wait=0` with your longest `expire`, in all processes. A server then takes no part for that long after each start.",
            ),
            Self::ReadOnly => {
                (Error, "Connect to the primary, or through the sentinels: `redis-sentinel://..`.")
            }
            Self::CannotLock => (
                Error,
                "Fix the reported error, or wait if it is temporary. Until then, no lock can be acquired.",
            ),
            Self::Rights => {
                (Error, "Add these rules at the prompt of redis-cli: `ACL SETUSER <user> <rules>`.")
            }
            Self::Eviction => (
                Error,
                "If the server is also a cache, move the locks to another one, since a full server that cannot evict refuses the writes of all clients. On a managed server, choose the eviction policy `noeviction` in the provider's settings: ElastiCache needs a new parameter group, and Upstash has an Eviction switch. Start Dragonfly without `--cache_mode`. Elsewhere, run `CONFIG SET maxmemory-policy noeviction`.",
            ),
            Self::UnknownEviction => (
                Error,
                "A manager refuses this server, unless it has `allow_eviction`. Add this rule in the provider's settings, or at the prompt of redis-cli: `ACL SETUSER <user> +info`.",
            ),
            Self::Evicted => (
                Error,
                "Fence all writes, and add memory or move the locks to another server. The count stays until the server restarts.",
            ),
            Self::NoExpiry => (
                Error,
                "Inspect each lock with `cache-lock show`. If nothing holds it, run `cache-lock release --force`, or for the lock of another library, `redis-cli DEL`.",
            ),
            Self::SentinelQuorum => {
                (Error, "Bring the missing sentinels back: without a quorum there is no failover.")
            }
            Self::SentinelsDisagree => (
                Error,
                "Unless a failover is in progress, stop all clients, choose the primary whose data you keep, and correct `sentinel monitor` on the other sentinels. Until then, two processes may hold the same lock.",
            ),
            Self::UnconfirmedSentinels => (
                Warning,
                "Name all sentinels in the URL, or give their user the ACL rule `+sentinel|ckquorum` on each of them.",
            ),
            Self::SaveFailed => {
                (Error, "Check the server's log and disk. The server may refuse all writes.")
            }
            Self::Polling => (
                Warning,
                "Avoid proxies that only speak RESP2. If the user lacks rules, add them at the prompt of redis-cli: `ACL SETUSER <user> &cl2:* +publish +subscribe +zadd +zscore +zrange +zrem +zcard`.",
            ),
            Self::MemoryFull => (
                Warning,
                "A full server refuses new locks. If the estimated fences take much of it, shorten `fence_lifetime` in all processes, which applies only to new fences. Remove other data that you do not need, or if the machine has memory to spare, raise the limit: `CONFIG SET maxmemory <bytes>`.",
            ),
            Self::Fences => (
                Warning,
                "Each key with a fencing token leaves a fence, by default for a day. Shorten the builder's `fence_lifetime` in all processes, for example to ten minutes, but keep it above any step or difference of the servers' clocks. Existing fences stay until they expire, so if the machine has memory to spare, also raise the limit: `CONFIG SET maxmemory <bytes>`.",
            ),
            Self::Persistence => (
                Warning,
                "Do not just edit the configuration file: the next restart would empty the server. Run `CONFIG SET appendonly yes`, which sends the writes of all clients to disk. Wait until `INFO persistence` shows `aof_rewrite_scheduled:0`, `aof_rewrite_in_progress:0` and `aof_last_bgrewrite_status:ok`.",
            ),
            Self::Fsync => (
                Warning,
                "Run `CONFIG SET appendfsync everysec`. A slow disk can then delay the writes of all clients.",
            ),
            Self::FsyncRewrite => (
                Warning,
                "Run `CONFIG SET no-appendfsync-on-rewrite no`. A snapshot or a rewrite can then delay the writes of all clients.",
            ),
            Self::MinReplicas => (
                Warning,
                "If the primary has only one replica, add a second first, or nothing could be written after a failover. With two or more, run `CONFIG SET min-replicas-to-write 1`. A primary without a replica then refuses the writes of all clients.",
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
                "Start or add a replica whose `replica-priority` is not 0: the sentinels have no server to fail over to. Add only an empty server, since a new replica discards its data.",
            ),
            Self::Clock => (
                Warning,
                "Synchronize the clocks with NTP, gradually or while no lock is held, since a step forward makes all keys expire early. Fencing tokens keep increasing after a failover only if the clocks agree.",
            ),
            Self::SlowCommands => (
                Warning,
                "Avoid these commands, or move the locks to a dedicated server. Each slow command delays all locks.",
            ),
            Self::BusyReply => (
                Warning,
                "Run `CONFIG SET lua-time-limit 5000`, so that a script that hangs can be killed. Once any script has run for 5 s, the other clients get BUSY instead of waiting.",
            ),
            Self::Connections => (
                Warning,
                "Use one manager for each process, or raise the limit for all clients: `CONFIG SET maxclients <number>`.",
            ),
            Self::Rejected => (
                Warning,
                "The count stays until the server restarts. Look for clients that leak connections, and raise the limit for all clients: `CONFIG SET maxclients <number>`.",
            ),
            Self::NoMaxmemory => (
                Hint,
                "Run `CONFIG SET maxmemory-policy noeviction` first, or a limit would evict held locks, and then `CONFIG SET maxmemory <bytes>`, well above the memory in use. A full server then refuses the writes of all clients, instead of being killed by the system.",
            ),
            Self::FsyncDelay => (
                Hint,
                "If that is unacceptable, run `CONFIG SET appendfsync always`. It slows down each lock, and the writes of all other clients.",
            ),
            Self::SubscriberCount => (
                Hint,
                "Add this rule at the prompt of redis-cli: `ACL SETUSER <user> +pubsub|numsub`.",
            ),
            Self::FleetRights => (
                Hint,
                "If your program uses `fleet`, add these rules: `ACL SETUSER <user> <rules>`.",
            ),
        }
    }

    /// The name that `--ignore` accepts.
    pub(super) fn name(self) -> String {
        // No variant is hidden, so each has a name.
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}
