//! Offers that are not taken, because their callers are slow, blocked or parked.
//!
//! After an offer's head start, the manager removes 1, 2, 4 and so on further waiters from the
//! queue and wakes them. The first that is polled takes the lease over, and the others return to
//! their positions. A waiter that is never polled stays out of the queue, so it delays no other
//! caller again.

use std::sync::Arc;

use super::Machine;
use crate::{
    protocol::{key_queue::KeyQueue, phase::Phase, tenure::Tenure},
    types::{
        kind::Lane,
        waiter::{Refusal, Waiter},
    },
};

impl Machine<'_> {
    /// Records that a waiter's future is being polled, so the waiter takes its offer.
    pub(crate) fn on_poll(&mut self, waiter: &Arc<Waiter>) {
        if let Some(last) = tenures(self.queue).next_back() {
            last.polled(waiter);
        }
    }

    /// Lets a joining waiter take over a lease that another waiter has not taken. Returns false if
    /// there is no such lease.
    pub(super) fn take_over(&mut self, waiter: &Arc<Waiter>) -> bool {
        let is_next = waiter.delay.is_some() || self.queue.waiters.is_empty();
        if !is_next || self.env.lane == Lane::Read || self.has_free_permits() {
            return false;
        }

        let cause = self.local_contention();
        for tenure in tenures(self.queue) {
            if let Some(lease) = tenure.take_over(waiter, cause, self.env) {
                self.effects.wake.extend(waiter.resolve(Ok(lease)));
                return true;
            }
        }

        false
    }

    /// Whether another caller can probably get its own permit, so that no offer blocks it.
    fn has_free_permits(&self) -> bool {
        self.queue.permits.room() > 0 && !self.queue.permits.was_refused
    }

    /// Whether waiters depend on an offer. Those that can get a free permit must stay in the queue,
    /// or the response would find no waiter, and the manager would release their permit.
    pub(super) fn has_blocked_waiters(&self) -> bool {
        self.queue.has_waiters() && !self.has_free_permits()
    }

    /// Ends the offers that have expired, and wakes further waiters for those that remain.
    pub(super) fn on_offer_timer(&mut self) {
        let now = self.env.now;
        if self.env.may_receive_pushes
            && let Phase::Holding(Tenure { offer: Some(offer), .. }) = &mut self.queue.phase
        {
            // A prolonged offer relies on a demand to end it early. Without the inbox, other
            // managers would wait for all of it.
            self.effects.subscribe = offer.prolong_for_set(now);
        }

        self.end_offers();
        if !self.has_blocked_waiters() {
            return;
        }

        let mut count = 0_usize;
        for tenure in tenures(self.queue) {
            let Some(offer) = &mut tenure.offer else { continue };
            if offer.waiter.has_untaken_lease() {
                count = count.saturating_add(offer.widen(now));
            } else {
                tenure.offer = None;
            }
        }

        self.wake_waiters(count);
    }

    /// Withdraws the offers that have expired.
    ///
    /// If no other caller is known to wait, a slow caller stays in the queue, and gets a new offer
    /// under a new token. In between, the lock is yielded, since a manager without pushes cannot
    /// know that it is alone.
    fn end_offers(&mut self) {
        let now = self.env.now;
        let has_remote_waiter = self.has_remote_waiter();
        let has_local_rival = self.has_blocked_waiters();
        let is_alone = !has_remote_waiter && !has_local_rival && !self.env.is_ending;

        let mut leases = Vec::new();
        let mut awaited = Vec::new();
        for tenure in tenures(self.queue) {
            while let Some(offer) = tenure.take_ended_offer(now, has_remote_waiter) {
                let stays = is_alone && offer.is_awaited(now);
                let refusal = (!stays).then_some(Refusal::Missed(offer.woken));
                let Some(lease) = offer.waiter.withdraw_offer(refusal) else { continue };

                leases.push(lease);
                if stays {
                    tenure.cohort.force_yield(now);
                    awaited.push(offer.waiter);
                }
            }
        }

        // Otherwise each parked waiter would get an offer of its own.
        if !leases.is_empty() && self.env.lane != Lane::Read {
            self.wake_waiters(usize::MAX);
        }

        for waiter in &awaited {
            self.queue.waiters.push(waiter);
        }
        for lease in leases {
            let in_time = lease.release(now);
            self.end_section(&lease, in_time);
        }
    }

    /// Notes that the lock is taken elsewhere, so that a timeout of a slow caller is contention
    /// again. Such callers are at the front of the queue.
    pub(super) fn meet_rival(&self) {
        for waiter in self.queue.waiters.iter() {
            let was_alone = waiter.meet_rival();
            if !was_alone {
                break;
            }
        }
    }

    /// Whether another manager is known to wait. A lost demand does not count, since that manager
    /// repeats it within a second.
    pub(super) fn has_remote_waiter(&self) -> bool {
        match (&self.queue.phase, self.env.lane) {
            (Phase::Holding(tenure), Lane::Exclusive) => tenure.is_demanded,
            (Phase::Holding(tenure), _) => tenure.cohort.has_remote_waiter,
            _ => self.queue.permits.has_remote_waiter,
        }
    }

    /// Removes up to `count` waiters from the queue and wakes them. Each rejoins when it is polled.
    fn wake_waiters(&mut self, count: usize) {
        for _ in 0..count {
            let Some(waiter) = self.queue.waiters.pop_front() else { break };
            let woken = waiter.woken_since(self.env.now);
            let refusal = if self.has_free_permits() {
                Refusal::Missed(woken)
            } else {
                Refusal::Displaced(woken, self.local_contention())
            };

            self.effects.wake.extend(waiter.resolve(Err(refusal)));
            self.queue.reason.note_contention(self.env.now);
        }

        self.stop_if_no_one_waits();
    }
}

fn tenures(queue: &mut KeyQueue) -> impl DoubleEndedIterator<Item = &mut Tenure> {
    let held = match &mut queue.phase {
        Phase::Holding(tenure) => Some(tenure),
        _ => None,
    };
    held.into_iter().chain(&mut queue.permits.held)
}
