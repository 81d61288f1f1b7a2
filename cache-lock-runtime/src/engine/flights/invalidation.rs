//! Ends the flights of a key early.
//!
//! A flight that has left the table gets no further callers, and its value is not kept. Its waiters
//! stay, or frequent invalidations would make each of them compute.

use std::{borrow::Borrow, iter, sync::atomic::Ordering};

use super::{Flight, FlightId, Flights};
use crate::types::key::LockKey;

/// An ID has the hash of its key, so a look-up by key finds one of that key's flights.
impl Borrow<LockKey> for FlightId {
    fn borrow(&self) -> &LockKey {
        &self.key
    }
}

impl Flights {
    /// Drops the kept values of a key, and has later callers start new flights.
    pub(crate) fn invalidate(&self, key: &LockKey) {
        let mut table = self.table.lock();
        let entries = Vec::from_iter(iter::from_fn(|| table.by_id.remove(key)));
        for entry in &entries {
            entry.flight.is_invalidated.store(true, Ordering::SeqCst);
            if let Some(slot) = &entry.kept {
                table.kept.remove(slot);
            }
        }

        // Dropping a value runs user code.
        drop(table);
        drop(entries);
    }
}

impl Flight {
    pub(super) fn is_invalidated(&self) -> bool {
        self.is_invalidated.load(Ordering::SeqCst)
    }
}
