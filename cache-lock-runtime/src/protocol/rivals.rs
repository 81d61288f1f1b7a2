//! When responses have found the lock taken. The length of the next turn depends on that.

use std::time::Duration;

use crate::util::clock::Instant;

/// For this long after a rival was seen, it probably still wants the lock. With a longer time, a
/// manager that is alone again keeps yielding often. With a shorter one, a rival that polls gets
/// fewer chances.
const RECENT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Rivals {
    /// The first such response since the last grant.
    waiting_since: Option<Instant>,
    last_seen: Option<Instant>,
}

impl Rivals {
    pub(super) fn note_busy(&mut self, now: Instant) {
        self.waiting_since.get_or_insert(now);
        self.last_seen = Some(now);
    }

    /// Returns how long rivals have kept the manager from this grant.
    pub(super) fn end_wait(&mut self, now: Instant) -> Duration {
        self.waiting_since.take().map_or(Duration::ZERO, |since| now - since)
    }

    pub(super) fn are_recent(&self, now: Instant) -> bool {
        self.last_seen.is_some_and(|seen| now < seen + RECENT)
    }
}
