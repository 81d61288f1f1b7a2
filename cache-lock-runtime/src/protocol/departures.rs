//! The ages at which a key's calls are dropped, which show the deadlines of their clients.
//!
//! In an overload, the oldest waiter is the one that is about to give up. If it got the lock, its
//! body would be dropped, and the lock delay would age the other waiters until the same happens to
//! them. So the queue passes over the waiters that are near such an age.
//!
//! Serving the newest first would also end that, but one impatient client could then starve all
//! others. Clients have different deadlines, so one remembered age is not enough either.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use crate::util::clock::Instant;

/// How long a drop affects the order. It has to outlast a lock delay. With more, the order of
/// arrival returns later after an overload.
const MEMORY: Duration = Duration::from_secs(10);

/// The ages differ by more than 5 %, so there are at most a few hundred.
#[derive(Debug, Default)]
pub(super) struct Departures(BTreeMap<Duration, Departure>);

#[derive(Debug)]
struct Departure {
    forgotten_at: Instant,
    /// A single drop is chance, and a second one at that age is a deadline.
    is_repeated: bool,
}

impl Departures {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn note(&mut self, age: Duration, now: Instant) {
        let similar = self.0.range(age - age / 20..=age + age / 20).next();
        let is_repeated = similar.is_some_and(|(_, earlier)| now < earlier.forgotten_at);
        let age = similar.map_or(age, |(age, _)| *age);

        self.0.insert(age, Departure { forgotten_at: now + MEMORY, is_repeated });
    }

    pub(super) fn forget_old(&mut self, now: Instant) {
        self.0.retain(|_, departure| now < departure.forgotten_at);
    }

    /// The ages at which a waiter would probably leave during its section, the highest first. The
    /// margins allow for the 5 % above, for clients' timers, and for a mean section. With two
    /// sections, two workers with long bodies keep passing over each other (the test
    /// `order_returns_if_all_callers_can_be_served`).
    pub(super) fn risky_ages(&self, section: Duration) -> impl Iterator<Item = Range<Duration>> {
        let deadlines = self.0.iter().rev().filter(|(_, departure)| departure.is_repeated);
        deadlines.map(move |(&age, _)| age.saturating_sub(age / 8 + section)..age + age / 10)
    }
}
