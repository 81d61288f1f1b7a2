//! Limits a warning about a lasting condition to one log event.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Debug, Default)]
pub(crate) struct WarnOnce(AtomicBool);

impl WarnOnce {
    /// Notes the condition. Returns true if the caller has to log the warning.
    pub(crate) fn admit(&self) -> bool {
        !self.0.swap(true, Relaxed)
    }

    /// Notes that the condition has ended, so that its return is logged too.
    #[cfg(feature = "redis")]
    pub(crate) fn reset(&self) {
        self.0.store(false, Relaxed);
    }
}
