//! The parts of the model's state.

use crate::{
    config::Config,
    message::{Block, Push, Reply, Request, Token},
};

/// How the lock's record got its owner token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Claim {
    /// The token's manager requested the lock.
    Requested,
    /// A release granted the lock, and no fault has prevented the claim.
    Granted,
    /// A release granted the lock, but a fault may prevent the claim.
    Excused,
}

/// The lock's record, which a printed trace shows as `L`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Record {
    pub(crate) token: Token,
    pub(crate) ttl: u8,
    pub(crate) claim: Claim,
    /// Whether the waiting list has had a member since the record was set.
    pub(crate) marked: bool,
    /// The token whose `keep` has written the record.
    pub(crate) kept_for: Option<Token>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Server {
    /// The lock's record, which a printed trace shows as `L`.
    pub(crate) lock: Option<Record>,
    /// The fence, which a printed trace shows as `F`.
    pub(crate) fence: Option<u16>,
    /// The waiting list, ordered by score. A printed trace shows it as `W`.
    pub(crate) waiting: Vec<Token>,
    pub(crate) waiting_ttl: u8,
    /// Whether the first member was granted the lock, and has not claimed it.
    pub(crate) first_is_unclaimed: bool,
    /// Whether the next fair request has an older waiter than any member of the waiting list. The
    /// model has no arrival times, so the checker tries both values.
    pub(crate) next_is_oldest: bool,
    /// The server's time, in the unit of the fencing tokens.
    pub(crate) time: u16,
    /// How many times the server has lost its data.
    pub(crate) epoch: u8,
}

impl Server {
    pub(crate) fn clear_list(&mut self) {
        self.waiting.clear();
        self.waiting_ttl = 0;
        self.first_is_unclaimed = false;
    }
}

/// A request in flight, with its reply once the server has executed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Flight {
    pub(crate) request: Request,
    /// The remaining ticks of the lease that a successful reply would give. They count down from
    /// the send time.
    pub(crate) validity: u8,
    pub(crate) reply: Option<Reply>,
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Health {
    /// The process is running.
    Up,
    /// The process is stopped, but its clock keeps running.
    Paused,
    /// The process has crashed.
    Crashed,
}

/// A manager's subscription, as the server sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Inbox {
    /// The manager is not subscribed.
    Gone,
    /// The manager is subscribed and receives its pushes.
    Live,
    /// The manager has disconnected, but the server has not noticed yet.
    Stale,
}

/// A lease, and the critical section that runs under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Lease {
    pub(crate) token: Token,
    /// For how many ticks the lease is still valid by the manager's clock.
    pub(crate) validity: u8,
    /// The unused fencing tokens, or `None` if none were reserved.
    pub(crate) block: Option<Block>,
    pub(crate) epoch: u8,
    /// Whether another manager began a section after this lease had expired.
    pub(crate) overtaken: bool,
    /// Whether the lock is kept after the section.
    pub(crate) keeps: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Phase {
    Idle,
    /// An acquisition is pending. `granted` says that a grant for the token has arrived, which may
    /// be newer than the reply. `plain` says that the request is a `Set`.
    Requesting {
        token: Token,
        granted: bool,
        plain: bool,
    },
    /// The manager waits for a push or its timer. The token is not on the waiting list if it is new
    /// or the manager gets no pushes.
    Registered {
        token: Token,
        timer: Option<u8>,
    },
    Holding(Lease),
    /// No section runs, and the next waiter can reuse the lease without a request.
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
    /// A `keep` request is pending. It will exclude all callers, including this manager's own.
    Keeping {
        token: Token,
    },
    /// The manager has yielded the lock, and no caller waits.
    Yielded {
        timer: u8,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Manager {
    pub(crate) health: Health,
    pub(crate) connected: bool,
    /// Whether the connection has stopped delivering messages, which neither side notices.
    pub(crate) stalled: bool,
    pub(crate) inbox: Inbox,
    /// Waiters that have not arrived yet.
    pub(crate) to_come: u8,
    /// The waiters in the local queue, excluding the caller whose section is running.
    pub(crate) queue: u8,
    pub(crate) phase: Phase,
    /// Whether another manager is known to wait for the lock. This matters only if leases may be
    /// retained.
    pub(crate) others: bool,
    pub(crate) serial: u16,
    /// The requests in flight, in order. Those that the server has executed come first.
    pub(crate) flights: Vec<Flight>,
    /// The requests from cut connections that the server will still execute.
    pub(crate) late: Vec<Request>,
    /// The releases and forgets that will be sent on the next connection.
    pub(crate) unsent: Vec<Request>,
    /// The tokens that late requests may still write to the lock's record or the waiting list.
    pub(crate) strays: Vec<Token>,
    /// The pushes in flight, which may arrive in any order.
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
    /// Returns the index of the first waiter in the queue. Waiters are served in order of arrival,
    /// so the index is the number of waiters that have left the queue.
    pub(crate) fn leader(&self, config: &Config) -> u8 {
        config.waiters.saturating_sub(self.to_come + self.queue)
    }

    pub(crate) fn leader_needs_fencing_token(&self, config: &Config) -> bool {
        needs_fencing_token(self.leader(config), config)
    }

    pub(crate) fn leader_keeps(&self, config: &Config) -> bool {
        config.keeps && self.leader(config).is_multiple_of(2)
    }

    /// Returns how many queued waiters need a fencing token.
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

    /// Whether the manager is running, can reach the server and has a waiter.
    pub(crate) fn waits(&self) -> bool {
        self.health == Health::Up && self.connected && !self.stalled && self.queue > 0
    }
}

fn needs_fencing_token(waiter: u8, config: &Config) -> bool {
    !config.unfenced || waiter % 2 == 1
}

/// The history that the properties need. It has no effect on the protocol.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Ghost {
    /// The highest fencing token ever reserved.
    pub(crate) top: u16,
    /// The last fencing token that a critical section was given.
    pub(crate) used: u16,
    /// A reserved fencing token did not exceed all earlier ones.
    pub(crate) reserved_again: bool,
    /// A reserved fencing token was ahead of the server's time.
    pub(crate) ahead: bool,
    /// A section that needs a fencing token got none.
    pub(crate) missing: bool,
    /// A section's fencing token did not exceed that of the previous section.
    pub(crate) disordered: bool,
    /// A grant expired unclaimed, although no fault affected it.
    pub(crate) lapsed: bool,
    /// A lock stayed retained after another manager had demanded it.
    pub(crate) hoarded: bool,
    /// For how many ticks the lock has to be kept.
    pub(crate) kept: u8,
    /// A section began while the lock had to be kept.
    pub(crate) kept_too_short: bool,
    /// For how many ticks the lock has been free while a manager waited and no message was in
    /// flight. The count restarts when a manager recovers from a fault.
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
    /// A clock may fall behind only once, because the drift allowance covers only one tick.
    pub(crate) lags: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct World {
    pub(crate) server: Server,
    pub(crate) managers: Vec<Manager>,
    pub(crate) ghost: Ghost,
    pub(crate) budget: Budget,
}
