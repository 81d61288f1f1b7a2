//! The lab's keys, in groups with different access patterns.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Group {
    /// A few keys that all processes contend for, including the foreign lockers.
    Hot,
    /// A few keys that are held for about a lease length, and always have waiters.
    Slow,
    /// Many keys, each requested occasionally.
    Many,
    /// Keys that are each requested only once or twice, with a one-minute lease. A leaked record is
    /// still there at the end of a run.
    Long,
    /// Keys of single flights.
    Flight,
    /// A few keys, of which each caller locks two at once.
    Pair,
    /// Keys with `hold_at_least` that the processes pass to each other about once a second. Other
    /// keys with that option are seldom requested again in time.
    Relay,
    /// One key with far more permits than callers.
    Wide,
    /// A key for each process, for which most callers are parked.
    Parked,
}

/// The number of keys in [`Group::Pair`].
pub(crate) const PAIRED: u32 = 12;
/// The number of keys in [`Group::Relay`].
pub(crate) const RELAYS: u32 = 2;

impl Group {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Hot => "hot",
            Self::Slow => "slow",
            Self::Many => "many",
            Self::Long => "long",
            Self::Flight => "flight",
            Self::Pair => "pair",
            Self::Relay => "relay",
            Self::Wide => "wide",
            Self::Parked => "parked",
        }
    }

    /// The number of permits that its callers request.
    pub(crate) const fn permits(self) -> usize {
        if matches!(self, Self::Wide) { 1000 } else { 2 }
    }

    /// Whether a caller can get its lock at any time.
    pub(crate) const fn is_always_free(self) -> bool {
        matches!(self, Self::Wide | Self::Parked)
    }

    /// Whether its callers run at a steady pace, whatever happens on the other keys.
    pub(crate) const fn is_steady(self) -> bool {
        matches!(self, Self::Relay | Self::Wide | Self::Parked)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) group: Group,
    pub(crate) number: u32,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.group.name(), self.number)
    }
}
