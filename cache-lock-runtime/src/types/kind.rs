//! The kinds of lock, and the lanes that keep them apart in a manager.

use std::fmt;

/// The most permits of a key. Each request for one costs the server time in proportion to their number.
pub(crate) const MAX_PERMITS: usize = 1000;

/// How a lock is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockKind {
    /// By one holder alone. This is also the write lock of a key that has readers.
    Exclusive,
    /// By any number of readers.
    Read,
    /// By a limited number of holders, each with a permit.
    Permit,
}

impl fmt::Display for LockKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Exclusive => "exclusive",
            Self::Read => "read",
            Self::Permit => "permit",
        })
    }
}

/// One of a manager's queues for a key. Lanes meet only in the store, as two managers do, so a queue never mixes kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    Exclusive,
    /// All readers of the manager, which share one tenure.
    Read,
    /// One caller's permit, out of `limit`.
    Permit {
        limit: u16,
        caller: u32,
    },
}

impl Lane {
    pub(crate) fn kind(self) -> LockKind {
        match self {
            Self::Exclusive => LockKind::Exclusive,
            Self::Read => LockKind::Read,
            Self::Permit { .. } => LockKind::Permit,
        }
    }

    pub(crate) fn is_shared(self) -> bool {
        self != Self::Exclusive
    }

    /// The number that ends the owner token of a share: 0 for a reader, or the number of permits.
    pub(crate) fn limit(self) -> Option<u16> {
        match self {
            Self::Exclusive => None,
            Self::Read => Some(0),
            Self::Permit { limit, .. } => Some(limit),
        }
    }
}
