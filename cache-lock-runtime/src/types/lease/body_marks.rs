//! What the body under a lease has done, as far as that decides how the lease ends.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::util::clock::Instant;

/// No mark orders other memory. The holder reads its own marks, and a shutdown reads them only
/// after the lease's state, which the holder writes later.
#[derive(Debug, Default)]
pub(crate) struct BodyMarks {
    is_suspended: AtomicBool,
    has_used_token: AtomicBool,
    has_fenced: AtomicBool,
    is_computation: AtomicBool,
    /// The end of the lock delay in nanoseconds, or 0 if no body was cut off.
    delay_end: AtomicU64,
    is_delayed: AtomicBool,
}

impl BodyMarks {
    pub(crate) fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Relaxed);
    }

    /// Whether the outermost body has started, and waits to be polled again.
    pub(crate) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Relaxed)
    }

    pub(crate) fn mark_token_used(&self) {
        self.has_used_token.store(true, Relaxed);
    }

    pub(crate) fn has_used_token(&self) -> bool {
        self.has_used_token.load(Relaxed)
    }

    #[cfg(feature = "mongodb")]
    pub(crate) fn mark_fenced(&self) {
        self.has_fenced.store(true, Relaxed);
    }

    /// Whether the body has called `fenced` or `transaction`.
    pub(crate) fn has_fenced(&self) -> bool {
        self.has_fenced.load(Relaxed)
    }

    pub(crate) fn mark_computation(&self) {
        self.is_computation.store(true, Relaxed);
    }

    /// Whether the body computes the value of a single flight.
    #[cfg(feature = "serde")]
    pub(crate) fn is_computation(&self) -> bool {
        self.is_computation.load(Relaxed)
    }

    /// Requests that the lock is not released before `end`.
    pub(crate) fn request_delay(&self, end: Instant) {
        self.delay_end.fetch_max(end.as_nanos(), Relaxed);
    }

    /// Returns the end of the requested delay, unless that delay has begun already.
    pub(crate) fn requested_delay(&self) -> Option<Instant> {
        let end = self.delay_end.load(Relaxed);
        (end != 0 && !self.is_delayed()).then(|| Instant::from_nanos(end))
    }

    pub(crate) fn begin_delay(&self) {
        self.is_delayed.store(true, Relaxed);
    }

    /// Whether the manager has taken the lease over, and will release it after the delay.
    pub(crate) fn is_delayed(&self) -> bool {
        self.is_delayed.load(Relaxed)
    }
}
