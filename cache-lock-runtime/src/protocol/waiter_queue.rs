//! The waiters of a key, in the order of their arrival, except for those that are passed over
//! (`departures.rs`). Any of them may leave at any time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use super::departures::Departures;
use crate::{types::waiter::Waiter, util::clock::Instant};

/// Each operation is O(log n), because all waiters of a key may time out together, each under the
/// key's mutex.
#[derive(Debug, Default)]
pub(super) struct WaiterQueue {
    /// Stored apart, so that a lone waiter needs no allocation. `None` only if the queue is empty.
    front: Option<Arc<Waiter>>,
    others: BTreeMap<u64, Arc<Waiter>>,
    /// The serial numbers of `others`, by their deadlines.
    by_wait_deadline: BTreeSet<(Instant, u64)>,
    /// The highest serial number. Serial numbers are times of arrival, so a waiter's position
    /// outlasts the queue.
    last: u64,
    /// How many waiters need a fencing token.
    fenced: usize,
    /// How many waiters are fair.
    fair: usize,
    /// The waiters with a lower serial number have been passed over.
    passed_over_below: u64,
    pub(super) departures: Departures,
}

impl WaiterQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.front.is_none()
    }

    pub(super) fn has_several(&self) -> bool {
        !self.others.is_empty()
    }

    #[cfg(all(test, feature = "redis"))]
    pub(super) fn len(&self) -> usize {
        usize::from(self.front.is_some()) + self.others.len()
    }

    /// How many waiters need a fencing token.
    pub(super) fn fenced(&self) -> usize {
        self.fenced
    }

    pub(super) fn front(&self) -> Option<&Arc<Waiter>> {
        self.front.as_ref()
    }

    /// When the first waiter arrived, if it is fair.
    pub(super) fn fair_arrival(&self) -> Option<Instant> {
        self.front().filter(|front| front.settings.fair).map(|front| front.arrived)
    }

    /// In the order in which they are served.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Waiter>> {
        self.front.iter().chain(self.others.values())
    }

    /// A new waiter joins at the back. One that has missed an offer returns to its position.
    pub(super) fn push(&mut self, waiter: &Arc<Waiter>) {
        self.fenced += usize::from(waiter.settings.fenced);
        self.fair += usize::from(waiter.settings.fair);

        let mut serial = waiter.arrived.as_nanos();
        if waiter.delay.is_none() {
            serial = serial.max(self.last + 1);
        }
        while self.others.contains_key(&serial)
            || self.front.as_ref().is_some_and(|front| front.serial() == serial)
        {
            serial += 1;
        }
        self.last = self.last.max(serial);
        waiter.set_serial(serial);

        let behind = match &self.front {
            Some(front) if front.serial() < waiter.serial() => Some(Arc::clone(waiter)),
            _ => self.front.replace(Arc::clone(waiter)),
        };
        if let Some(behind) = behind {
            self.insert_other(behind);
        }
    }

    fn insert_other(&mut self, waiter: Arc<Waiter>) {
        self.by_wait_deadline.insert((waiter.wait_deadline, waiter.serial()));
        self.others.insert(waiter.serial(), waiter);
    }

    fn take_other(&mut self, serial: u64) -> Option<Arc<Waiter>> {
        let waiter = self.others.remove(&serial)?;
        self.by_wait_deadline.remove(&(waiter.wait_deadline, serial));
        Some(waiter)
    }

    /// Puts the oldest waiter first that is not about to leave, or else the youngest. If that passes
    /// over the oldest of all, it returns how long that one has waited.
    pub(super) fn choose_front(&mut self, section: Duration, now: Instant) -> Option<Duration> {
        if self.departures.is_empty() {
            return None;
        }
        self.departures.forget_old(now);

        let front = self.front.take()?;
        self.insert_other(front);

        let oldest = self.others.values().next()?;
        let mut chosen = oldest;
        for risky in self.departures.risky_ages(section) {
            if self.fair == 0 && risky.contains(&(now - chosen.arrived)) {
                let mut younger = self.others.range((now - risky.start).as_nanos() + 1..);
                chosen = younger.next().or(self.others.last_key_value())?.1;
            }
        }

        let passed_over = (!Arc::ptr_eq(chosen, oldest)).then(|| now - oldest.arrived);
        let serial = chosen.serial();
        self.passed_over_below = self.passed_over_below.max(serial);
        self.front = self.take_other(serial);
        passed_over
    }

    /// Whether a waiter was passed over, although the whole queue takes less time than it has waited.
    pub(super) fn was_passed_over_in_vain(
        &self,
        waiter: &Waiter,
        age: Duration,
        section: Duration,
    ) -> bool {
        let waiters = u32::try_from(self.others.len() + 1).unwrap_or(u32::MAX);
        waiter.serial() < self.passed_over_below && section.saturating_mul(waiters) < age
    }

    pub(super) fn pop_front(&mut self) -> Option<Arc<Waiter>> {
        let front = self.front.take();
        if let Some(&serial) = self.others.keys().next() {
            self.front = self.take_other(serial);
        }

        self.count_removed(front)
    }

    fn count_removed(&mut self, waiter: Option<Arc<Waiter>>) -> Option<Arc<Waiter>> {
        if let Some(waiter) = &waiter {
            self.fenced -= usize::from(waiter.settings.fenced);
            self.fair -= usize::from(waiter.settings.fair);
        }
        waiter
    }

    /// Does nothing if the waiter has left before.
    pub(super) fn remove(&mut self, waiter: &Arc<Waiter>) {
        let serial = waiter.serial();
        // The queue may have been recreated since, and another waiter may have the same serial
        // number.
        if self.front.as_ref().is_some_and(|front| Arc::ptr_eq(front, waiter)) {
            self.pop_front();
        } else if self.others.get(&serial).is_some_and(|other| Arc::ptr_eq(other, waiter)) {
            let other = self.take_other(serial);
            self.count_removed(other);
        }
    }

    /// Removes one waiter whose `wait_deadline` has passed.
    pub(super) fn pop_timed_out(&mut self, now: Instant) -> Option<Arc<Waiter>> {
        if self.front.as_ref().is_some_and(|front| front.wait_deadline <= now) {
            return self.pop_front();
        }

        let &(wait_deadline, serial) = self.by_wait_deadline.first()?;
        if wait_deadline > now {
            return None;
        }

        let timed_out = self.take_other(serial);
        self.count_removed(timed_out)
    }

    /// Whether any waiter is still willing to wait for another holder.
    pub(super) fn can_wait(&self, now: Instant) -> bool {
        self.front().is_some_and(|front| front.wait_deadline > now)
            || self.by_wait_deadline.last().is_some_and(|&(latest, _)| latest > now)
    }

    /// Whether every waiter is willing to wait beyond this time.
    pub(super) fn all_can_wait(&self, until: Instant) -> bool {
        self.front().is_none_or(|front| front.wait_deadline > until)
            && self.by_wait_deadline.first().is_none_or(|&(earliest, _)| earliest > until)
    }

    #[cfg(all(test, feature = "replay"))]
    pub(super) fn replace_front(&mut self, waiter: &Arc<Waiter>) {
        if let Some(front) = &mut self.front {
            debug_assert_eq!(waiter.wait_deadline, front.wait_deadline);
            waiter.set_serial(front.serial());
            *front = Arc::clone(waiter);
        }
    }
}
