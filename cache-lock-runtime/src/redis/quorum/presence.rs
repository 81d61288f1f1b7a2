//! Logs when a server drops out of the quorum and when it returns. No call fails then, so an
//! operator would not notice.

use std::time::Duration;

use crate::util::{clock::Instant, log};

/// A reconnection or a short stall takes less.
const REPORTED_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Presence {
    Responsive,
    SilentSince(Instant),
    Reported,
}

impl Presence {
    pub(super) fn update(&mut self, is_responsive: bool, now: Instant, server: &str) {
        *self = match (*self, is_responsive) {
            (Self::Reported, true) => {
                log::warn!(server, "a server has rejoined the quorum");
                Self::Responsive
            }
            (_, true) => Self::Responsive,
            (Self::Responsive, false) => Self::SilentSince(now),
            (Self::SilentSince(since), false) if now - since >= REPORTED_AFTER => {
                log::warn!(server, "a server of the quorum takes no part in locks");
                Self::Reported
            }
            (unchanged, false) => unchanged,
        };
    }
}
