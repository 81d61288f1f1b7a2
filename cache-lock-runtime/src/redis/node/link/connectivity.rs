//! Whether a link is connected, and whether it should be.

use crate::{types::error::BackendError, util::clock::Instant};

pub(super) struct Connectivity {
    pub(super) phase: Phase,
    /// The link keeps trying to connect until then, even without a request.
    pub(super) wanted_until: Instant,
    /// The next connection attempt is made even without a request.
    pub(super) is_wanted_once: bool,
    /// Why the last connection attempt failed.
    pub(super) failure: Option<BackendError>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// No supervisor runs yet.
    New,
    Disconnected,
    Connected,
    /// The manager has ended, or the link was retired.
    Closed,
}

impl Connectivity {
    pub(super) fn new() -> Self {
        let wanted_until = Instant::from_nanos(0);
        Self { phase: Phase::New, wanted_until, is_wanted_once: false, failure: None }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.phase == Phase::Connected
    }

    pub(super) fn disconnect(&mut self) {
        if self.is_connected() {
            self.phase = Phase::Disconnected;
        }
    }
}
