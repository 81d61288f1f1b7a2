//! The limit on the bytes of single flights' values that are in flight over one connection.
//!
//! A renewal waits behind all of them, so a slow link may carry only few. A cache on a quick link needs
//! many more. Between those bounds, the window follows the rule of [`Limit`].

use super::limit::Limit;
use crate::util::clock::Instant;

/// With more, renewals would wait behind the values on a slow link, as the test
/// `readers_on_a_slow_link_cost_no_lease` shows.
pub(crate) const SMALLEST_WINDOW: usize = 256 * 1024;

/// With more, a sudden fall of the bandwidth costs a default lease, and a burst of reads takes more of
/// the server's memory. With less, a cache with many callers is slower.
pub(crate) const LARGEST_WINDOW: usize = 16 * SMALLEST_WINDOW;

/// The unit of the limit, which lets it begin at the smallest window.
const KIB: usize = 1024;

pub(super) struct Window {
    bytes: usize,
    /// It is separate from the limit on locks, which says nothing about the bandwidth.
    limit: Limit,
}

impl Window {
    pub(super) fn new() -> Self {
        Self { bytes: 0, limit: Limit::new() }
    }

    pub(super) fn has_room(&self) -> bool {
        match self.bytes {
            ..SMALLEST_WINDOW => true,
            LARGEST_WINDOW.. => false,
            bytes => self.limit.allows(bytes / KIB),
        }
    }

    /// A request that is sent now waits behind many values.
    pub(super) fn is_busy(&self) -> bool {
        self.bytes >= SMALLEST_WINDOW
    }

    pub(super) fn note_sent(&mut self, bytes: usize, was_first: bool) {
        self.bytes += bytes;
        self.limit.note_sent(self.bytes / KIB, was_first);
    }

    pub(super) fn note_reply(&mut self, sent_at: Instant, now: Instant, is_sample: bool) {
        self.limit.note_reply(sent_at, now, is_sample);
    }

    pub(super) fn note_finished(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }
}
