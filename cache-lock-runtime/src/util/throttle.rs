//! Limits the rate of a warning that each call could cause.

use std::{mem, time::Duration};

use super::{clock::Instant, mutex::Mutex};

const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last_logged: Option<Instant>,
    unlogged: u64,
}

impl Throttle {
    /// Notes an event. If it is to be logged, returns how many were left out since the last one.
    pub(crate) fn admit(&self) -> Option<u64> {
        let now = Instant::now();
        let mut state = self.0.lock();

        if state.last_logged.is_some_and(|last| now < last + INTERVAL) {
            state.unlogged += 1;
            return None;
        }

        state.last_logged = Some(now);
        Some(mem::take(&mut state.unlogged))
    }
}
