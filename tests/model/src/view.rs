//! The public view of a state, with the details that a replay test can observe.

use crate::{
    message::{Block, Push, Reply, Request, Token},
    state::{Flight, Health, Inbox, Lease, Manager, Phase, Record, World},
    step::Served,
};

/// The server's records and the managers, after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The lock's record.
    pub lock: Option<LockView>,
    /// The fence, on the model's scale, or `None` if its record is absent.
    pub fence: Option<u16>,
    /// The waiting list, ordered by score.
    pub waiting: Vec<Token>,
    /// The ticks until the waiting list expires, or 0 if it is empty.
    pub waiting_ttl: u8,
    /// Whether the next fair request has an older waiter than any member of the waiting list.
    pub next_is_oldest: bool,
    /// The server's time, in the unit of the fencing tokens.
    pub time: u16,
    /// The managers, by index.
    pub managers: Vec<ManagerView>,
}

/// The lock's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockView {
    /// The owner token, which is [`Token::FOREIGN`] if no manager owns the record.
    pub token: Token,
    /// The ticks until the record expires.
    pub ttl: u8,
    /// Whether the record is marked, which means that the waiting list may have members.
    pub marked: bool,
}

/// A manager's state for the model's only key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagerView {
    /// The state of its process.
    pub health: Health,
    /// Whether it has a connection.
    pub connected: bool,
    /// Whether that connection is stalled.
    pub stalled: bool,
    /// Its subscription, as the server sees it.
    pub inbox: Inbox,
    /// Its phase.
    pub phase: PhaseView,
    /// Waiters that have not arrived yet.
    pub to_come: u8,
    /// The waiters in the local queue, excluding the caller whose section is running.
    pub queue: u8,
    /// The requests in flight, in the order of their replies. The flag says whether the server has
    /// executed the request.
    pub flights: Vec<(Request, bool)>,
    /// The requests from cut connections that the server will still execute, in order.
    pub late: Vec<Request>,
    /// The releases and forgets that will be sent first on the next connection.
    pub unsent: Vec<Request>,
    /// The pushes in flight. A push that is published again before it is read appears only once.
    pub pushes: Vec<Push>,
}

/// A manager's phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PhaseView {
    /// No caller waits, and no lock is held.
    Idle,
    /// An acquisition is pending, or will be sent as soon as there is a connection.
    Requesting {
        /// The owner token.
        token: Token,
        /// Whether a grant for the token has arrived since the request was sent.
        granted: bool,
    },
    /// The manager waits for its timer, and then repeats the request under this token.
    Registered {
        /// The token.
        token: Token,
        /// How many ticks are left.
        timer: Option<u8>,
    },
    /// A section runs.
    Holding {
        /// The owner token.
        token: Token,
        /// For how many ticks the lease is still valid by the manager's clock.
        validity: u8,
        /// How many fencing tokens are left for hand-overs.
        left: u16,
    },
    /// No section runs, and the next caller can reuse the lease without a request.
    Retaining {
        /// The owner token.
        token: Token,
        /// For how many ticks the lease is still valid by the manager's clock.
        validity: u8,
        /// How many fencing tokens are left.
        left: u16,
        /// The ticks until the lock is released.
        timer: u8,
    },
    /// A pass is pending, or will be sent as soon as there is a connection.
    Passing {
        /// The retired token.
        old: Token,
        /// The new token.
        new: Token,
        /// Whether a grant for the new token has arrived since the request was sent.
        granted: bool,
    },
    /// A release is pending, and no waiter has arrived since it was sent.
    Releasing {
        /// The owner token.
        token: Token,
        /// Whether the lock is left free for a moment.
        yields: bool,
    },
    /// A `keep` request is pending.
    Keeping {
        /// The owner token.
        token: Token,
    },
    /// The manager has yielded the lock, and no waiter has arrived since then.
    Yielded {
        /// For how many more ticks a new waiter must leave the lock to other managers.
        timer: u8,
    },
}

/// The server's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The requester has acquired the lock.
    Acquired {
        /// The reserved fencing tokens, or `None` if none were requested. A replay compares only
        /// their order and their count.
        block: Option<Block>,
        /// Whether the waiting list has other members.
        others: bool,
    },
    /// The lock is taken.
    Busy {
        /// The ticks until the record expires, unless it is extended.
        ttl: u8,
        /// Whether the holder is foreign.
        foreign: bool,
    },
    /// A `Set` found the lock taken.
    Taken,
    /// A pass left the lock free, because it yielded or no member of the waiting list was
    /// subscribed.
    Free,
    /// The lease was extended.
    Kept {
        /// Whether the waiting list has other members.
        others: bool,
    },
    /// The lease was not extended: the record does not belong to the requester.
    Lost,
    /// A release or forget has released the lock.
    Released,
    /// A release or forget found another owner's record, or no record.
    NotHeld,
}

/// A request that the server has executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedView {
    /// The request.
    pub request: Request,
    /// Its reply.
    pub response: Response,
    /// The pushes that were published to live inboxes.
    pub published: Vec<Push>,
}

impl ServedView {
    /// `world` is the state after the request was executed.
    pub(crate) fn new(served: Served, world: &World) -> Self {
        let others = !world.server.waiting.is_empty();
        let foreign = world.server.lock.is_some_and(|record| record.token == Token::FOREIGN);

        let response = match served.reply {
            Reply::Acquired { block, .. } => Response::Acquired { block, others },
            Reply::Busy { ttl } => Response::Busy { ttl, foreign },
            Reply::Taken => Response::Taken,
            Reply::Free => Response::Free,
            Reply::Kept => Response::Kept { others },
            Reply::Done => Response::Released,
            Reply::Lost if served.request.takes_back().is_some() => Response::NotHeld,
            Reply::Lost => Response::Lost,
        };

        Self { request: served.request, response, published: served.published }
    }
}

impl From<Record> for LockView {
    fn from(Record { token, ttl, marked, .. }: Record) -> Self {
        Self { token, ttl, marked }
    }
}

impl From<&World> for View {
    fn from(world: &World) -> Self {
        let server = &world.server;
        Self {
            lock: server.lock.map(LockView::from),
            fence: server.fence,
            waiting: server.waiting.clone(),
            waiting_ttl: server.waiting_ttl,
            next_is_oldest: server.next_is_oldest,
            time: server.time,
            managers: world.managers.iter().map(ManagerView::from).collect(),
        }
    }
}

impl From<&Manager> for ManagerView {
    fn from(manager: &Manager) -> Self {
        let flight = |flight: &Flight| (flight.request, flight.reply.is_some());
        Self {
            health: manager.health,
            connected: manager.connected,
            stalled: manager.stalled,
            inbox: manager.inbox,
            phase: manager.phase.into(),
            to_come: manager.to_come,
            queue: manager.queue,
            flights: manager.flights.iter().map(flight).collect(),
            late: manager.late.clone(),
            unsent: manager.unsent.clone(),
            pushes: manager.pushes.clone(),
        }
    }
}

impl From<Phase> for PhaseView {
    fn from(phase: Phase) -> Self {
        match phase {
            Phase::Idle => Self::Idle,
            Phase::Requesting { token, granted, .. } => Self::Requesting { token, granted },
            Phase::Registered { token, timer } => Self::Registered { token, timer },
            Phase::Holding(Lease { token, validity, block, .. }) => {
                Self::Holding { token, validity, left: block.map_or(0, Block::left) }
            }
            Phase::Retaining { lease: Lease { token, validity, block, .. }, timer } => {
                Self::Retaining { token, validity, left: block.map_or(0, Block::left), timer }
            }
            Phase::Passing { old, new, granted } => Self::Passing { old, new, granted },
            Phase::Releasing { token, yields } => Self::Releasing { token, yields },
            Phase::Keeping { token } => Self::Keeping { token },
            Phase::Yielded { timer } => Self::Yielded { timer },
        }
    }
}
