//! Counts the calls that are dropped right after a long wait, which is the sign of an overload.

use std::{collections::VecDeque, time::Duration};

use crate::util::{clock::Instant, mutex::Mutex};

/// Fewer drops within the window may just be impatient clients.
const MIN_DROPS: usize = 20;
const WINDOW: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct LateDrops(Mutex<VecDeque<Instant>>);

impl LateDrops {
    /// Counts a drop, and returns whether there have been many of late.
    pub(crate) fn count(&self) -> bool {
        let now = Instant::now();
        let mut latest = self.0.lock();
        latest.push_back(now);
        if latest.len() < MIN_DROPS {
            return false;
        }

        latest.pop_front().is_some_and(|oldest| now - oldest <= WINDOW)
    }
}
