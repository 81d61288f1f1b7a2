//! Warns of a lasting overload, in which the oldest waiter's turn comes just as its client gives up.

use std::{sync::Arc, time::Duration};

use super::{KeyEntry, KeyQueues};
use crate::{
    types::key::LockKey,
    util::{clock::Instant, log, throttle::Kind, warning},
};

/// A wait is long from this time on. A higher value misses overloads whose clients give up sooner,
/// and a lower one takes ordinary cancellations for an overload.
const LONG_WAIT: Duration = Duration::from_millis(500);

/// This many late turns within the window are an overload. A lower rate would also warn of a few
/// clients with short timeouts, and a higher one would miss the overload of a key with slow bodies.
const MIN_LATE_TURNS: usize = 20;
const WINDOW: Duration = Duration::from_mins(1);

impl KeyQueues {
    /// Notes that a caller has left during its body. If clients wait just beyond `timeout`, they never
    /// leave in the queue.
    pub(crate) fn note_departure(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        waited: Duration,
        held: Duration,
    ) {
        self.apply(entry, |machine| machine.note_departure(waited + held));

        if held < waited / 10 {
            self.note_late_turn(entry.key(), waited);
        }
    }

    /// Counts a waiter that was passed over, or that has left right after its wait.
    pub(super) fn note_late_turn(&self, key: &LockKey, waited: Duration) {
        if waited < LONG_WAIT {
            return;
        }

        let now = Instant::now();
        let mut latest = self.late_turns.lock();
        latest.push_back(now);
        let oldest = if latest.len() < MIN_LATE_TURNS { None } else { latest.pop_front() };
        drop(latest);

        let kind = Kind::named(warning::OVERLOAD, "calls whose turn came too late");
        if oldest.is_some_and(|oldest| now - oldest <= WINDOW)
            && self.driver.warnings().admit(kind, key)
        {
            // The lock is still held, so a slow log must not delay this thread.
            let key = key.clone();
            self.driver.spawn(async move {
                log::warn!(
                    warning = warning::OVERLOAD, %key, ?waited,
                    "calls keep being dropped after a long wait, so the key is probably overloaded; \
                     set `timeout` well below that wait, and set or lower `max_waiters`"
                );
            });
        }
    }
}
