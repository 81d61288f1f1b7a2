//! Keeps `join!` from running two inner bodies at once.
//!
//! The calls take turns in the order of their arrival. The first one may be parked, so once the
//! turn has been free for a head start, any call that is polled may take it. The calls that it
//! passes leave the queue until they are polled again.
//!
//! One watchdog wakes the calls after that head start. If each had its own timer, a long queue would
//! be polled a quadratic number of times.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use crate::util::{clock::Instant, mutex::Mutex, signal::Signal};

/// How long a free turn is reserved for the first call. If it is longer, a parked call delays the
/// others for longer. If it is shorter, calls on a busy runtime lose their order.
const HEAD_START: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Turns(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    is_taken: bool,
    /// Since when the first call has been able to take the turn.
    offered: Option<Instant>,
    waiting: BTreeMap<u64, Arc<Signal>>,
    arrivals: u64,
    has_watchdog: bool,
}

/// A call that wants the turn. Dropping it leaves the queue.
pub(crate) struct Candidate {
    turns: Arc<Turns>,
    serial: u64,
    pub(crate) woken: Arc<Signal>,
}

pub(crate) struct Turn(Arc<Turns>);

impl Queue {
    /// Whether the call with this serial number may take the turn now.
    fn admits(&self, serial: u64) -> bool {
        if self.is_taken {
            return false;
        }

        let is_first = self.waiting.keys().next().is_none_or(|first| *first >= serial);
        is_first || self.offered.is_some_and(|since| since.elapsed() >= HEAD_START)
    }
}

impl Turns {
    pub(crate) fn join(self: &Arc<Self>) -> Candidate {
        let mut queue = self.0.lock();
        queue.arrivals += 1;
        Candidate { turns: Arc::clone(self), serial: queue.arrivals, woken: Arc::default() }
    }

    pub(crate) fn wake_all(&self) {
        let waiting = Vec::from_iter(self.0.lock().waiting.values().cloned());
        for call in &waiting {
            call.notify();
        }
    }

    /// Returns true if the caller has to start the watchdog.
    pub(crate) fn claim_watchdog(&self) -> bool {
        !mem::replace(&mut self.0.lock().has_watchdog, true)
    }

    /// Wakes the calls, so that one of them starts another watchdog.
    pub(crate) fn dismiss_watchdog(&self) {
        self.0.lock().has_watchdog = false;
        self.wake_all();
    }

    /// Wakes all calls if the first has missed its head start. Returns the time of the next check,
    /// or `None` if the watchdog has to end.
    pub(crate) fn check_head_start(&self) -> Option<Instant> {
        let now = Instant::now();
        let mut queue = self.0.lock();
        queue.has_watchdog = !queue.waiting.is_empty();
        if !queue.has_watchdog {
            return None;
        }

        let due = queue.offered.unwrap_or(now) + HEAD_START;
        drop(queue);
        if now < due {
            return Some(due);
        }

        self.wake_all();
        Some(now + HEAD_START)
    }

    /// Changes the queue, and wakes its first call if the turn is free.
    fn offer_after(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.0.lock();
        change(&mut queue);

        let first = if queue.is_taken { None } else { queue.waiting.values().next().cloned() };
        if first.is_none() {
            queue.offered = None;
        } else if queue.offered.is_none() {
            queue.offered = Some(Instant::now());
        }
        drop(queue);

        if let Some(first) = first {
            first.notify();
        }
    }
}

impl Candidate {
    /// Takes the turn, or else makes sure that the call is in the queue.
    pub(crate) fn try_take(&self) -> Option<Turn> {
        let mut queue = self.turns.0.lock();
        if !queue.admits(self.serial) {
            queue.waiting.insert(self.serial, Arc::clone(&self.woken));
            return None;
        }

        let later = queue.waiting.split_off(&(self.serial + 1));
        let passed = mem::replace(&mut queue.waiting, later);
        queue.is_taken = true;
        queue.offered = None;
        drop(queue);

        for (_, call) in passed.range(..self.serial) {
            call.notify();
        }

        Some(Turn(Arc::clone(&self.turns)))
    }
}

impl Drop for Candidate {
    fn drop(&mut self) {
        self.turns.offer_after(|queue| drop(queue.waiting.remove(&self.serial)));
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.offer_after(|queue| queue.is_taken = false);
    }
}
