//! The messages between the managers and the server.

/// The manager that a token names, and which of its tokens it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Token {
    /// The manager, or [`Token::FOREIGN`]'s.
    pub manager: u8,
    /// Tokens of a manager are numbered from 1 on, in the order in which it makes them.
    pub serial: u16,
}

impl Token {
    /// The token of a holder that knows nothing of the protocol.
    pub const FOREIGN: Self = Self { manager: u8::MAX, serial: 0 };
}

/// A request, which the server executes atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Request {
    /// Take the lock if it is free, without a look at the waiting list: a plain command, or one lock of a set.
    Set {
        /// An unused owner token.
        token: Token,
        /// The lease length in ticks.
        expire: u8,
        /// How many fencing tokens to reserve: none for a plain command.
        block: u16,
    },
    /// Acquire the lock, or claim a grant.
    Acquire {
        /// The owner token.
        token: Token,
        /// The lease length in ticks.
        expire: u8,
        /// How many fencing tokens are wanted, 0 for none.
        block: u16,
        /// Whether the token is to wait in the list if the lock is taken.
        wait: bool,
    },
    /// Release the lock, or else leave the waiting list.
    Release {
        /// The retired token.
        token: Token,
        /// Leave the lock free for a moment instead of granting it.
        yields: bool,
    },
    /// Keep the lock from all others for a while.
    Keep {
        /// The retired token.
        token: Token,
    },
    /// Release the lock and request it again, behind the waiting list.
    Pass {
        /// The retired token.
        token: Token,
        /// The new token.
        new: Token,
        /// The lease length in ticks.
        expire: u8,
        /// How many fencing tokens are wanted, 0 for none.
        block: u16,
        /// Whether the new token is to wait in the list if the lock is taken.
        wait: bool,
        /// Leave the lock free for a moment instead of granting it or taking it again.
        yields: bool,
    },
    /// Extend the lease.
    Extend {
        /// The token that is held.
        token: Token,
        /// The lease length in ticks.
        expire: u8,
    },
    /// The same script as [`Request::Release`], for a token that is not known to be held.
    Forget {
        /// The retired token.
        token: Token,
    },
}

impl Request {
    /// The token that it takes back, so that it has to be executed whatever happens.
    #[must_use]
    pub fn takes_back(self) -> Option<Token> {
        match self {
            Self::Release { token, .. } | Self::Keep { token } | Self::Forget { token } => {
                Some(token)
            }
            Self::Set { .. } | Self::Acquire { .. } | Self::Pass { .. } | Self::Extend { .. } => {
                None
            }
        }
    }

    /// The token that this request may bring into the record or the list.
    pub(crate) fn acquires_under(self) -> Option<Token> {
        match self {
            Self::Set { token, .. }
            | Self::Acquire { token, .. }
            | Self::Pass { new: token, .. } => Some(token),
            Self::Release { .. }
            | Self::Keep { .. }
            | Self::Extend { .. }
            | Self::Forget { .. } => None,
        }
    }
}

/// Fencing tokens that were reserved, of which `low` is the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Block {
    /// The lowest.
    pub low: u16,
    /// The highest.
    pub high: u16,
}

impl Block {
    /// How many fencing tokens are left.
    #[must_use]
    pub fn left(self) -> u16 {
        (self.high + 1).saturating_sub(self.low)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Reply {
    /// The lock is granted to the requester. `epoch` is not sent: it tells the properties what may be expected. `others`:
    /// `W` has other members, which matters only to a manager that may retain the lock.
    Acquired { block: Option<Block>, epoch: u8, others: bool },
    /// A `Set` has not taken it: it is another's, and nothing more is known.
    Taken,
    /// It is taken, for this time.
    Busy { ttl: u8 },
    /// It was left free.
    Free,
    /// The lease was extended.
    Kept,
    /// The record does not belong to the requester.
    Lost,
    /// The requester's record was released.
    Done,
}

/// What the server sends to an inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Push {
    /// The token's manager may claim the lock.
    Grant(Token),
    /// Another manager waits for the lock that is held under the token.
    Demand(Token),
    /// The holder yields: the lock is free for a moment, and then it is the token's turn.
    Yielded(Token),
}

impl Push {
    /// The token, which names the inbox too.
    #[must_use]
    pub fn token(self) -> Token {
        match self {
            Self::Grant(token) | Self::Demand(token) | Self::Yielded(token) => token,
        }
    }
}
