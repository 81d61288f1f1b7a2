//! The time during which a manager acquires no lock, because its primary is being replaced.
//!
//! After `SENTINEL FAILOVER`, the old primary accepts writes that the new one never gets, so a lock
//! that it grants could be granted again. A sentinel announces the failover some ticks of its timer
//! before it promotes a replica, which leaves time to replicate the locks from before the pause.
//!
//! Other writes are sent at once, since a failover that is stuck leaves the old primary in place, and
//! their process may be gone by then. They are sent again when the pause ends.

use std::{collections::BTreeSet, time::Duration};

use crate::{redis::node::address::Address, util::clock::Instant};

/// The longest pause. A failover takes one or two seconds. With more, a failover that is stuck
/// keeps callers from a healthy primary for longer. With less, a slow one loses locks.
const LONGEST: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Pause(Option<Attempts>);

/// The attempts to replace one primary.
struct Attempts {
    primary: Address,
    /// The positions in the URL of the sentinels that try. After a crash, several may stand for
    /// election, and the abort of a loser says nothing about the winner.
    sentinels: BTreeSet<usize>,
    until: Instant,
}

impl Pause {
    pub(super) fn is_active(&self) -> bool {
        self.0.as_ref().is_some_and(|attempts| Instant::now() < attempts.until)
    }

    /// Whether the sentinel is known to try to replace this primary. That outlasts the pause, so
    /// that a sentinel that is stuck does not begin another one with each poll.
    pub(super) fn is_trying(&self, sentinel: usize, primary: &Address) -> bool {
        self.0.as_ref().is_some_and(|attempts| {
            attempts.primary == *primary && attempts.sentinels.contains(&sentinel)
        })
    }

    /// Returns true if this begins a pause. A further sentinel does not lengthen one.
    pub(super) fn begin(&mut self, sentinel: usize, primary: Address) -> bool {
        if self.is_active()
            && let Some(attempts) = &mut self.0
            && attempts.primary == primary
        {
            attempts.sentinels.insert(sentinel);
            return false;
        }

        let until = Instant::now() + LONGEST;
        self.0 = Some(Attempts { primary, sentinels: BTreeSet::from([sentinel]), until });
        true
    }

    /// Returns true if no sentinel tries any more.
    pub(super) fn abort(&mut self, sentinel: usize) -> bool {
        let Some(attempts) = &mut self.0 else { return false };
        attempts.sentinels.remove(&sentinel);

        self.0.take_if(|attempts| attempts.sentinels.is_empty()).is_some()
    }

    /// Ends the pause if the link now uses another server than the one that is being replaced.
    pub(super) fn note_serving(&mut self, server: &Address) {
        self.0.take_if(|attempts| attempts.primary != *server);
    }
}
