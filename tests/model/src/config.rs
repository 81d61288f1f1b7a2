//! The configuration of a check: its size, its faults and the rule to break.

/// Durations in ticks. One tick advances all clocks.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// The length of a lease.
    pub expire: u8,
    /// The allowance for clock drift, which a manager subtracts from its lease.
    pub drift: u8,
    /// How long a grant waits for its claim.
    pub claim: u8,
    /// The longest time that a registered manager waits before it retries.
    pub cap: u8,
    /// How long a waiting list outlives the last request to wait.
    pub wait: u8,
    /// How long a lease is retained if no waiter comes.
    pub retain: u8,
    /// How long a lock is kept after a section.
    pub keep: u8,
}

/// Which faults may happen, up to the number in [`Config::faults`].
#[derive(Clone, Copy, Debug)]
pub struct Kinds {
    /// A connection is cut. Its replies are lost, but its requests may be executed later.
    pub cut: bool,
    /// A process dies.
    pub crash: bool,
    /// A process is stopped for a while, and its clock keeps running.
    pub pause: bool,
    /// The server loses its data, once.
    pub flush: bool,
    /// A push is lost.
    pub lost_push: bool,
    /// A tick passes while requests, replies or pushes are in flight.
    pub slow: bool,
    /// A connection delivers nothing for a while.
    pub stall: bool,
    /// The clock of a process falls behind by a tick.
    pub lag: bool,
}

impl Kinds {
    /// No fault at all.
    pub const NONE: Self = Self {
        cut: false,
        crash: false,
        pause: false,
        flush: false,
        lost_push: false,
        slow: false,
        stall: false,
        lag: false,
    };
    /// Every kind.
    pub const ALL: Self = Self {
        cut: true,
        crash: true,
        pause: true,
        flush: true,
        lost_push: true,
        slow: true,
        stall: true,
        lag: true,
    };
}

/// A rule of the protocol that is broken on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Broken {
    /// A grant counts as a lease that starts when the push arrives.
    ValidityFromPush,
    /// A lease is counted from when the reply arrived.
    ValidityFromReply,
    /// A lease has no allowance for clock drift.
    NoDrift,
    /// A reply revives an expired lease.
    Revival,
    /// A pass reuses the old owner token.
    TokenReusedInPass,
    /// The token of a request on a cut connection is used again on the next connection.
    AskAgainAfterCut,
    /// The token of a request on a cut connection is taken back only once.
    NoForgetOfStrays,
    /// A registered manager sleeps for as long as the holder's lease lasts.
    NoTimerCap,
    /// A registered manager has no timer, and relies on pushes.
    NoTimer,
    /// Ranges of fencing tokens are reserved ahead of the server's time.
    ForwardBlocks,
    /// A block of fencing tokens is reserved backwards even if the fence is missing.
    BackwardBlockWithoutFence,
    /// A release deletes the record of any owner.
    DeleteWithoutCompare,
    /// The token of a cancelled waiter stays in the waiting list.
    NoForgetOfWait,
    /// A lock that is acquired after the last waiter has left is not released.
    NoReleaseWithoutWaiters,
    /// If a pass gets no reply, only its old token is taken back.
    ForgetOldOnlyInPass,
    /// A grant for a retired token is ignored.
    NoForgetOfGrant,
    /// A grant that overtakes the reply to an earlier request is ignored.
    GrantIgnoredWhileAsking,
    /// Releases and forgets that got no reply are not retried on the next connection.
    UnansweredForgetsDropped,
    /// No request is repeated on a new connection.
    NoAskOnReconnect,
    /// A fair pass that keeps the lock leaves its record unmarked.
    FairPassWithoutMark,
    /// An extension shortens a lease.
    LoweredLease,
    /// A token stays in the waiting list after it is granted the lock or acquires it.
    GrantStaysInList,
    /// The manager yields, and no registered manager is notified.
    NoneToldOfYield,
    /// A lease with no fencing token left is handed over to a caller that needs one.
    HandOverWithoutNumber,
    /// A member that leaves the waiting list while the lock is free does not grant it to the next
    /// member.
    ForgetLeavesFree,
    /// A token joins the waiting list without marking the lock's record.
    JoinWithoutMark,
    /// A script does not recognise an owner token once the record is marked.
    MarkedTokenUnknown,
    /// A lease stays retained although another manager demands it.
    DemandIgnored,
    /// A lease is retained although another manager was known to wait before the section ended.
    RetainedBesideOthers,
    /// Reusing a retained lease restarts its validity.
    RetainedAnew,
    /// A lock is kept under the token of the section that has ended.
    KeptUnderOldToken,
    /// A waiter that arrives while `keep` is pending sends a pass immediately, as it would during a
    /// release.
    PassWhileKeeping,
}

/// The configuration of a [`LockModel`](crate::LockModel).
#[derive(Clone, Debug)]
pub struct Config {
    /// The number of managers. Each is a process with its own connection.
    pub managers: u8,
    /// The number of local waiters in each manager. Each waiter runs one critical section.
    pub waiters: u8,
    /// The maximum number of faults.
    pub faults: u8,
    /// The kinds of fault that may happen.
    pub kinds: Kinds,
    /// Whether every second waiter of a manager requests a shorter lease than the others.
    pub mixed: bool,
    /// Whether every second waiter of a manager, starting with the first, needs no fencing token.
    pub unfenced: bool,
    /// Whether a waiter that finds its manager idle requests the lock as part of a lock set.
    pub sets: bool,
    /// Whether every second waiter of a manager, starting with the first, keeps the lock after its
    /// section.
    pub keeps: bool,
    /// The maximum number of cancelled waiters.
    pub cancels: u8,
    /// The maximum number of retries that are sent before their timer fires, as a manager does
    /// shortly before a timeout.
    pub early_tries: u8,
    /// The maximum number of renewals.
    pub renewals: u8,
    /// The maximum number of yields.
    pub yields: u8,
    /// The maximum number of times that a lease is retained after a section.
    pub retains: u8,
    /// The maximum number of fencing tokens that one request reserves.
    pub block: u16,
    /// The minimum time between two reservations, in the unit of the fencing tokens.
    pub pace: u16,
    /// Whether the server permits pushes.
    pub push: bool,
    /// Whether a foreign holder, which does not follow the protocol, has the lock at the start.
    pub foreign: bool,
    /// Whether requests are fair, so that one may go ahead of the members of the waiting list.
    pub fair: bool,
    /// The durations of leases and timers.
    pub times: Times,
    /// The rule to break.
    pub broken: Option<Broken>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            managers: 2,
            waiters: 2,
            faults: 1,
            kinds: Kinds::ALL,
            mixed: false,
            unfenced: false,
            sets: false,
            keeps: false,
            cancels: 0,
            early_tries: 0,
            renewals: 0,
            yields: 0,
            retains: 0,
            block: 2,
            pace: 1,
            push: true,
            foreign: false,
            fair: false,
            times: Times { expire: 4, drift: 1, claim: 1, cap: 2, wait: 4, retain: 1, keep: 1 },
            broken: None,
        }
    }
}

impl Config {
    /// Returns how long the lease from a successful request is valid, counted from the send time.
    pub(crate) fn validity(&self, expire: u8) -> u8 {
        if self.breaks(Broken::NoDrift) { expire } else { expire - self.times.drift }
    }

    /// Whether the managers' tokens say that their leases may be retained.
    pub(crate) fn is_retaining(&self) -> bool {
        self.retains > 0 && self.push
    }

    pub(crate) fn breaks(&self, rule: Broken) -> bool {
        self.broken == Some(rule)
    }
}
