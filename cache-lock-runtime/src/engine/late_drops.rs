//! Counts the calls that are dropped right after a long wait, which is the sign of an overload.

use std::{collections::VecDeque, time::Duration};

use crate::util::{clock::Instant, mutex::Mutex};

/// This many drops within the window are an overload. A lower rate would also warn of a few clients
/// with short timeouts, and a higher one would miss the overload of a key with slow bodies.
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
