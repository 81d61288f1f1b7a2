//! Logs when a server drops out of the quorum and when it returns. No call fails then, so an
//! operator would not notice.

use std::time::Duration;

use crate::util::{clock::Instant, log};

/// A server is reported after it has been silent for this long. With less, a reconnect or a short
/// stall causes a warning. With more, an operator learns later of an outage.
const REPORTED_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) enum Presence {
    Responsive,
    SilentSince(Instant),
    Reported,
}

/// A change that is worth a warning.
#[derive(Clone, Copy)]
pub(super) enum Change {
    DroppedOut,
    Rejoined,
}

impl Presence {
    pub(super) fn update(&mut self, is_responsive: bool, now: Instant) -> Option<Change> {
        let (next, change) = match (*self, is_responsive) {
            (Self::Reported, true) => (Self::Responsive, Some(Change::Rejoined)),
            (_, true) => (Self::Responsive, None),
            (Self::Responsive, false) => (Self::SilentSince(now), None),
            (Self::SilentSince(since), false) if now - since >= REPORTED_AFTER => {
                (Self::Reported, Some(Change::DroppedOut))
            }
            (unchanged, false) => (unchanged, None),
        };

        *self = next;
        change
    }
}

impl Change {
    pub(super) fn log(self, server: &str) {
        match self {
            Self::DroppedOut => log::warn!(server, "a server of the quorum takes no part in locks"),
            Self::Rejoined => log::warn!(server, "a server has rejoined the quorum"),
        }
    }
}
