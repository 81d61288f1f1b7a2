//! Keeps `join!` from running two inner bodies at once.
//!
//! The calls take turns in the order of their arrival. The first one may be parked, so once the
//! turn has been free for a head start, any call that is polled may take it. The calls that it
//! passes leave the queue until they are polled again.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use crate::util::{clock::Instant, mutex::Mutex, signal::Signal};

/// A waiting call has to look at the turn at least this often.
pub(crate) const HEAD_START: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Turns(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    is_taken: bool,
    /// Since when the first call has been able to take the turn.
    offered: Option<Instant>,
    waiting: BTreeMap<u64, Arc<Signal>>,
    arrivals: u64,
}

/// A call that wants the turn. Dropping it leaves the queue.
pub(crate) struct Candidate {
    turns: Arc<Turns>,
    serial: u64,
    pub(crate) woken: Arc<Signal>,
}

pub(crate) struct Turn(Arc<Turns>);

impl Turns {
    pub(crate) fn join(self: &Arc<Self>) -> Candidate {
        let mut queue = self.0.lock();
        queue.arrivals += 1;
        Candidate { turns: Arc::clone(self), serial: queue.arrivals, woken: Arc::default() }
    }

    pub(crate) fn wake_all(&self) {
        let waiting = Vec::from_iter(self.0.lock().waiting.values().cloned());
        waiting.iter().for_each(|call| call.notify());
    }

    /// Changes the queue, and wakes its first call if the turn is free.
    fn offer_after(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.0.lock();
        change(&mut queue);
        let first = queue.waiting.values().next().filter(|_| !queue.is_taken).cloned();
        queue.offered = first.as_ref().map(|_| queue.offered.unwrap_or_else(Instant::now));
        drop(queue);
        first.inspect(|first| first.notify());
    }
}

impl Candidate {
    /// Takes the turn, or else makes sure that the call is in the queue.
    pub(crate) fn try_take(&self) -> Option<Turn> {
        let mut queue = self.turns.0.lock();
        let is_first = queue.waiting.keys().next().is_none_or(|first| *first >= self.serial);
        if queue.is_taken
            || !is_first && queue.offered.is_none_or(|since| since.elapsed() < HEAD_START)
        {
            queue.waiting.insert(self.serial, Arc::clone(&self.woken));
            return None;
        }
        let later = queue.waiting.split_off(&(self.serial + 1));
        let passed = mem::replace(&mut queue.waiting, later);
        (queue.is_taken, queue.offered) = (true, None);
        drop(queue);
        passed.range(..self.serial).for_each(|(_, call)| call.notify());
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
