//! The messages between the managers and the server.

/// An owner token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Token {
    /// The index of the manager that created the token, or `u8::MAX` for [`Token::FOREIGN`].
    pub manager: u8,
    /// Each manager numbers its tokens from 1, in the order of their creation.
    pub serial: u16,
}

impl Token {
    /// The token of a foreign holder, which does not follow the protocol.
    pub const FOREIGN: Self = Self { manager: u8::MAX, serial: 0 };
}

/// A request, which the server executes atomically.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Request {
    /// Take the lock if it is free, without reading the waiting list. This stands for a plain `SET`
    /// or for one lock of a lock set.
    Set {
        /// An unused owner token.
        token: Token,
        /// The lease length in ticks.
        expire: u8,
        /// How many fencing tokens to reserve. A plain `SET` reserves none.
        block: u16,
    },
    /// Acquire the lock, or claim a grant.
    Acquire {
        /// The owner token.
        token: Token,
        /// The lease length in ticks.
        expire: u8,
        /// How many fencing tokens to reserve, which may be 0.
        block: u16,
        /// Whether the token joins the waiting list if the lock is taken.
        wait: bool,
    },
    /// Release the lock, or else leave the waiting list.
    Release {
        /// The retired token.
        token: Token,
        /// Leave the lock free for a moment instead of granting it.
        yields: bool,
    },
    /// Leave the lock taken for a while, without a holder.
    Keep {
        /// The retired token.
        token: Token,
    },
    /// Release the lock and request it again, behind the members of the waiting list.
    Pass {
        /// The retired token.
        token: Token,
        /// The new token.
        new: Token,
        /// The lease length in ticks.
        expire: u8,
        /// How many fencing tokens to reserve, which may be 0.
        block: u16,
        /// Whether the new token joins the waiting list if the lock is taken.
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
    /// Returns the token that this request retires. Such a request is retried until it is executed.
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

    /// Returns the token that this request may write to the lock's record or the waiting list.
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

/// A range of reserved fencing tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Block {
    /// The lowest token, which is used next.
    pub low: u16,
    /// The highest token.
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
    /// The requester has acquired the lock.
    ///
    /// The real reply has no `epoch`, which the properties use to recognise leases from before a
    /// data loss. `others` says that the waiting list has other members, which matters only to a
    /// manager that may retain the lock.
    Acquired { block: Option<Block>, epoch: u8, others: bool },
    /// A `Set` found the lock taken. The reply has no further details.
    Taken,
    /// The lock is taken, and its record expires in `ttl` ticks.
    Busy { ttl: u8 },
    /// A pass left the lock free.
    Free,
    /// The lease was extended.
    Kept,
    /// The record does not belong to the requester.
    Lost,
    /// The requester's record was released.
    Done,
}

/// A notification that the server publishes to a manager's inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Push {
    /// The token's manager may claim the lock.
    Grant(Token),
    /// Another manager waits for the lock that is held under the token.
    Demand(Token),
    /// The holder has yielded. The lock stays free for a moment, and then the token's manager
    /// should retry.
    Yielded(Token),
}

impl Push {
    /// Returns the token, which also identifies the receiving manager.
    #[must_use]
    pub fn token(self) -> Token {
        match self {
            Self::Grant(token) | Self::Demand(token) | Self::Yielded(token) => token,
        }
    }
}
