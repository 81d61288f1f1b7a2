//! What a trace shows: as much as is seen from outside of a manager and of the server.

use crate::{
    message::{Block, Push, Reply, Request, Token},
    state::{Flight, Health, Inbox, Lease, Manager, Phase, Record, World},
    step::Served,
};

/// The server's records and the managers, after a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The lock's record, `L`.
    pub lock: Option<LockView>,
    /// The fence `F`, on the model's scale. `None`: the record is absent.
    pub fence: Option<u16>,
    /// The waiting list `W`, in the order of its scores.
    pub waiting: Vec<Token>,
    /// The remaining ticks of `W`. 0 if it is empty.
    pub waiting_ttl: u8,
    /// The next fair request has an older waiter than any member of `W`.
    pub next_is_oldest: bool,
    /// The server's time, in the unit of the fencing tokens.
    pub time: u16,
    /// In the order of their numbers.
    pub managers: Vec<ManagerView>,
}

/// The lock's record, `L`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockView {
    /// Whose it is: [`Token::FOREIGN`] if not one of ours.
    pub token: Token,
    /// Its remaining ticks.
    pub ttl: u8,
    /// Whether the record says that `W` may have members.
    pub marked: bool,
}

/// A manager, for the one key that there is.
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
    /// Waiters in the local queue, without the one whose section runs.
    pub queue: u8,
    /// Requests on the connection, in the order in which they are answered, and whether the server
    /// has executed them.
    pub flights: Vec<(Request, bool)>,
    /// Requests of cut connections that will still be executed, in this order.
    pub late: Vec<Request>,
    /// Releases and forgets that are sent first over the next connection.
    pub unsent: Vec<Request>,
    /// Pushes on their way, each of them once. A push of the same content that was published again
    /// before the first one was read is not a second one.
    pub pushes: Vec<Push>,
}

/// A manager's phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PhaseView {
    /// No caller waits, and no lock is held.
    Idle,
    /// The acquisition is pending, or will be as soon as there is a connection.
    Requesting {
        /// The owner token.
        token: Token,
        /// A grant for it was read since.
        granted: bool,
    },
    /// A timer runs, after which the request is repeated under this token.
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
    /// No section runs, and the next caller has the lease without a request.
    Retaining {
        /// The owner token.
        token: Token,
        /// For how many ticks the lease is still valid by the manager's clock.
        validity: u8,
        /// How many fencing tokens are left.
        left: u16,
        /// After how many ticks it is released.
        timer: u8,
    },
    /// The pass is pending, or will be as soon as there is a connection.
    Passing {
        /// The retired token.
        old: Token,
        /// The new token.
        new: Token,
        /// A grant for the new token was read since.
        granted: bool,
    },
    /// The release is pending, and no waiter has arrived since.
    Releasing {
        /// The owner token.
        token: Token,
        /// Whether the lock is left free for a moment.
        yields: bool,
    },
    /// A request is pending that keeps the lock after a section.
    Keeping {
        /// The owner token.
        token: Token,
    },
    /// The lock was left free, and no waiter has arrived since.
    Yielded {
        /// For how many ticks a waiter that arrives leaves the lock to other managers.
        timer: u8,
    },
}

/// The server's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The lock is granted to the requester.
    Acquired {
        /// The fencing tokens. Only their order and their count are compared. `None`: none
        /// were wanted.
        block: Option<Block>,
        /// Whether others are in `W`.
        others: bool,
    },
    /// The lock is taken.
    Busy {
        /// For how many ticks, unless it is extended.
        ttl: u8,
        /// Whether the holder knows nothing of the protocol.
        foreign: bool,
    },
    /// A `Set` has not taken it.
    Taken,
    /// After a pass the lock is free: no member of the list had a receiver, or the pass yielded.
    Free,
    /// The lease was extended.
    Kept {
        /// Whether others are in `W`.
        others: bool,
    },
    /// The lease was not extended: the record does not belong to the requester.
    Lost,
    /// A release or forget has released the lock.
    Released,
    /// A release or forget met another record, or none.
    NotHeld,
}

/// A request that the server has executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedView {
    /// The request.
    pub request: Request,
    /// Its reply.
    pub response: Response,
    /// What was published to inboxes that are read.
    pub published: Vec<Push>,
}

impl ServedView {
    /// `world` is that after the request.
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
