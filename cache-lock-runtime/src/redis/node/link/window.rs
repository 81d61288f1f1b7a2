//! The limit on the bytes of single flights' values that are in flight over one connection.
//!
//! A renewal waits behind all of them, so a slow link may carry only few. A cache on a quick link needs
//! many more. Between those bounds, the window follows the rule of [`Limit`].
//!
//! A read counts as the largest size that it accepts, which may be far more than it gets. So a full window
//! with quick replies shows nothing about the link, and only the bytes that have arrived let it grow.

use redis::Value;

use super::limit::Limit;
use crate::util::clock::Instant;

/// With more, renewals would wait behind the values on a slow link, as the test
/// `readers_on_a_slow_link_cost_no_lease` shows.
pub(crate) const SMALLEST_WINDOW: usize = 256 * 1024;

/// With more, a sudden fall of the bandwidth costs a default lease, and a burst of reads takes more of
/// the server's memory. With less, a cache with many callers is slower.
const LARGEST_WINDOW: usize = 16 * SMALLEST_WINDOW;

/// The unit of the limit, which lets it begin at the smallest window.
const KIB: usize = 1024;

/// The window grows only if this part of it arrives while one request is in flight. With a larger part,
/// it stays too small for values of mixed sizes. With a smaller one, it outgrows a slow link.
const USED_PART: usize = 8;

pub(super) struct Window {
    bytes: usize,
    /// The size of all replies so far. It wraps around.
    pub(super) received: usize,
    /// It is separate from the limit on locks, which says nothing about the bandwidth.
    limit: Limit,
}

impl Window {
    pub(super) fn new() -> Self {
        Self { bytes: 0, received: 0, limit: Limit::new() }
    }

    pub(super) fn has_room(&self) -> bool {
        self.bytes < self.size()
    }

    /// A request that is sent now waits behind many values.
    pub(super) fn is_busy(&self) -> bool {
        self.bytes >= SMALLEST_WINDOW
    }

    pub(super) fn size(&self) -> usize {
        (self.limit.get() * KIB).clamp(SMALLEST_WINDOW, LARGEST_WINDOW)
    }

    pub(super) fn note_sent(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    /// `earlier` is what had been received when the request was sent.
    pub(super) fn note_reply(
        &mut self,
        reply: &Value,
        earlier: usize,
        sent_at: Instant,
        now: Instant,
        is_sample: bool,
    ) {
        // A script returns a value together with its remaining time.
        if let Value::BulkString(text) = reply.as_sequence().and_then(<[_]>::first).unwrap_or(reply)
        {
            self.received = self.received.wrapping_add(text.len());
        }

        // A limit above the largest window would take several round trips to come down.
        let load = self.received.wrapping_sub(earlier).saturating_mul(USED_PART);
        self.limit.set_load(load.min(LARGEST_WINDOW - 1) / KIB);
        self.limit.note_reply(sent_at, now, is_sample);
    }

    pub(super) fn note_finished(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }
}
