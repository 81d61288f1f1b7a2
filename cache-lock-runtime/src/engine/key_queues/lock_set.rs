//! One request for several locks.

use std::sync::Arc;

use super::{KeyQueues, Wait};
use crate::{
    types::{
        key::LockKey,
        kind::Lane,
        waiter::{Refusal, Waiter},
    },
    util::clock::Instant,
};

impl KeyQueues {
    /// Requests locks in the order of their keys, up to the first that is taken. Returns a wait for
    /// each lock that was requested. The waiters must have timed out already, so that each gets its
    /// lock or a refusal with the response: a caller that waits for one lock must not hold a later
    /// one.
    pub(crate) fn acquire_all(
        self: &Arc<Self>,
        keys: &[LockKey],
        now: Instant,
        waiter: impl Fn() -> Waiter,
    ) -> Vec<Wait<'_>> {
        let mut waits = Vec::with_capacity(keys.len());
        let mut together = Vec::new();
        let mut token = None;

        for key in keys {
            let waiter = Arc::new(waiter());
            if !waiter.settings.retain.is_zero() {
                // A lease is retained only while demands can arrive, since other managers would
                // otherwise wait for a lock that no caller uses.
                self.store.watch(&self.stored(key));
            }

            let ((entry, shares_token), acquisition) =
                self.with_entry(key, Lane::Exclusive, |entry, state| {
                    self.decide(entry, state, now, |machine| {
                        if self.refuses(&waiter.settings) {
                            machine.effects.wake.extend(waiter.resolve(Err(Refusal::ShutDown)));
                            return (Arc::clone(entry), false);
                        }

                        let shares_token = machine.join_set(&waiter, &mut token);
                        self.respond_locally(machine);
                        machine.on_poll(&waiter);
                        (Arc::clone(entry), shares_token)
                    })
                });

            match acquisition {
                Some(acquisition) if shares_token => together.push(acquisition),
                Some(acquisition) => self.store.acquire(&[acquisition]),
                None => {}
            }

            let is_refused = waiter.is_refused();
            let must_yield = waits.is_empty() && !waiter.is_resolved();
            waits.push(Wait::new(self, entry, waiter, must_yield));
            if is_refused {
                break;
            }
        }

        self.store.acquire(&together);
        waits
    }

    /// Makes the turns of a set's locks end with that of its `last` one. After a yield, the locks are
    /// requested one after another, and each would take its own round trips from then on.
    pub(crate) fn align_turns<'a>(
        self: &Arc<Self>,
        earlier: impl Iterator<Item = &'a LockKey>,
        last: &LockKey,
        started: Instant,
    ) {
        let entry_of = |key: &LockKey| self.keys.get(key, Lane::Exclusive);
        let Some(last) = entry_of(last) else { return };
        let Some(last) = self.apply(&last, |machine| machine.cohort()) else { return };

        for entry in earlier.filter_map(entry_of) {
            self.apply(&entry, |machine| machine.align_turn(&last, started));
        }
    }
}
