//! What a state of the model is made of.

use crate::{
    config::Config,
    message::{Block, Push, Reply, Request, Token},
};

/// How the record came to its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// It was requested.
    Requested,
    /// It was granted, and the one it was granted to is able to know.
    Granted,
    /// It was granted, and a fault came between.
    Excused,
}

/// The lock's record, `L`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Record {
    pub(crate) token: Token,
    pub(crate) ttl: u8,
    pub(crate) claim: Claim,
    /// The record is marked: `W` has had a member since it was set.
    pub(crate) marked: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Server {
    /// The lock's record, `L`.
    pub(crate) lock: Option<Record>,
    /// The fence, `F`.
    pub(crate) fence: Option<u16>,
    /// The waiting list `W`, in the order of its scores.
    pub(crate) waiting: Vec<Token>,
    pub(crate) waiting_ttl: u8,
    /// The next fair request has an older waiter than any member of `W`. The model has no times of arrival, so this changes freely.
    pub(crate) next_is_oldest: bool,
    /// In the unit of the fencing tokens.
    pub(crate) time: u16,
    /// How often the data was lost.
    pub(crate) epoch: u8,
}

/// A request, and its reply as soon as the server has executed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Flight {
    pub(crate) request: Request,
    /// How long the sender may hold, if it succeeds: counted down from when it was sent.
    pub(crate) validity: u8,
    pub(crate) reply: Option<Reply>,
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Health {
    /// It runs.
    Up,
    /// It is stopped, while its clock goes on.
    Paused,
    /// It is dead.
    Crashed,
}

/// A manager's subscription, as the server sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Inbox {
    /// There is none.
    Gone,
    /// There is one, and it is read.
    Live,
    /// The other side is gone, which the server has not noticed.
    Stale,
}

/// A lease, and the critical section that runs under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Lease {
    pub(crate) token: Token,
    /// How long it is still valid on this side.
    pub(crate) validity: u8,
    /// The fencing tokens that are left. `None`: none were reserved.
    pub(crate) block: Option<Block>,
    pub(crate) epoch: u8,
    /// Whether another manager began a section after the validity had run out.
    pub(crate) overtaken: bool,
    /// The lock is kept after the section.
    pub(crate) keeps: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Phase {
    Idle,
    /// `granted`: a grant for the token was read, which the reply may not know of. `plain`: the
    /// request is a `Set`.
    Requesting {
        token: Token,
        granted: bool,
        plain: bool,
    },
    /// Waits in the list, or without pushes beside it, or pauses under a token that is new.
    Registered {
        token: Token,
        timer: Option<u8>,
    },
    Holding(Lease),
    /// No section runs, and the next waiter has the lease without a request.
    Retaining {
        lease: Lease,
        timer: u8,
    },
    Passing {
        old: Token,
        new: Token,
        granted: bool,
    },
    /// The release is pending, and no caller waits.
    Releasing {
        token: Token,
        yields: bool,
    },
    /// A request is pending that keeps the lock from all, those of this manager too.
    Keeping {
        token: Token,
    },
    /// The lock was left free, and no caller waits.
    Yielded {
        timer: u8,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Manager {
    pub(crate) health: Health,
    pub(crate) connected: bool,
    /// Nothing moves on the connection, which is not noticed.
    pub(crate) stalled: bool,
    pub(crate) inbox: Inbox,
    /// Waiters that have not arrived yet.
    pub(crate) to_come: u8,
    /// Waiters in the local queue, without the one whose section runs.
    pub(crate) queue: u8,
    pub(crate) phase: Phase,
    /// Another manager is known to wait for the lock that is held or requested. It matters only where leases are
    /// retained.
    pub(crate) others: bool,
    pub(crate) serial: u16,
    /// The connection: requests in order, those that are executed first.
    pub(crate) flights: Vec<Flight>,
    /// Requests of cut connections that are still to be executed.
    pub(crate) late: Vec<Request>,
    /// Releases and forgets that are to be sent over the next connection.
    pub(crate) unsent: Vec<Request>,
    /// Tokens that requests of cut connections may still bring into `L` or `W`.
    pub(crate) strays: Vec<Token>,
    /// Pushes on their way, in no order.
    pub(crate) pushes: Vec<Push>,
}

impl Lease {
    pub(crate) fn new(token: Token, validity: u8, block: Option<Block>, epoch: u8) -> Self {
        Self { token, validity, block, epoch, overtaken: false, keeps: false }
    }

    pub(crate) fn has_fencing_token(&self) -> bool {
        self.block.is_some_and(|block| block.left() > 0)
    }
}

impl Manager {
    /// Waiters are served in the order in which they came, so which one leads follows from how many
    /// have not arrived yet, and have not been served.
    pub(crate) fn leader(&self, config: &Config) -> u8 {
        config.waiters.saturating_sub(self.to_come + self.queue)
    }

    pub(crate) fn leader_needs_fencing_token(&self, config: &Config) -> bool {
        needs_fencing_token(self.leader(config), config)
    }

    pub(crate) fn leader_keeps(&self, config: &Config) -> bool {
        config.keeps && self.leader(config).is_multiple_of(2)
    }

    /// How many of those that wait need a fencing token.
    pub(crate) fn fencing_tokens_wanted(&self, config: &Config) -> u16 {
        let leader = self.leader(config);
        let wanted =
            (leader..leader + self.queue).filter(|&waiter| needs_fencing_token(waiter, config));
        wanted.count() as u16
    }

    pub(crate) fn holds(&self) -> Option<&Lease> {
        match &self.phase {
            Phase::Holding(lease) if lease.validity > 0 && self.health != Health::Crashed => {
                Some(lease)
            }
            _ => None,
        }
    }

    /// Runs, can reach the server and has a waiter.
    pub(crate) fn waits(&self) -> bool {
        self.health == Health::Up && self.connected && !self.stalled && self.queue > 0
    }
}

fn needs_fencing_token(waiter: u8, config: &Config) -> bool {
    !config.unfenced || waiter % 2 == 1
}

/// What the properties need to know about the past.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Ghost {
    /// The highest fencing token ever reserved.
    pub(crate) top: u16,
    /// The last fencing token that a critical section was given.
    pub(crate) used: u16,
    /// A fencing token was reserved that is not greater than all before.
    pub(crate) reserved_again: bool,
    /// A fencing token was reserved that lies ahead of the server's time.
    pub(crate) ahead: bool,
    /// A section that needs a fencing token got none.
    pub(crate) missing: bool,
    /// A section got a fencing token that is not greater than that of the section before.
    pub(crate) disordered: bool,
    /// A claim ran out though no fault came between.
    pub(crate) lapsed: bool,
    /// A lock was retained while a manager waited that had demanded it.
    pub(crate) hoarded: bool,
    /// For how many ticks the lock has to be kept.
    pub(crate) kept: u8,
    /// A section began while the lock had to be kept.
    pub(crate) kept_too_short: bool,
    /// Ticks in which the lock was free, a manager waited, and nothing was on its way, since a
    /// fault was over.
    pub(crate) idle: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Budget {
    pub(crate) faults: u8,
    pub(crate) cancels: u8,
    pub(crate) renewals: u8,
    pub(crate) yields: u8,
    pub(crate) retains: u8,
    pub(crate) early_tries: u8,
    /// A clock falls behind once: the drift taken off a lease is good for no more.
    pub(crate) lags: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct World {
    pub(crate) server: Server,
    pub(crate) managers: Vec<Manager>,
    pub(crate) ghost: Ghost,
    pub(crate) budget: Budget,
}
