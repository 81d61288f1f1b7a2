//! The state machine of one key. Each public method is an event: it changes the key's [`Phase`],
//! and records [`Effects`] such as a request to send or a waiter to wake.
//!
//! Callers of one manager queue locally as *waiters*, and the manager sends one request at a time
//! for all of them. The request uses the settings of the first waiter, and a unique *owner token*,
//! which the server stores as the lock's record.
//!
//! ```text
//! Idle --join--> Requesting --acquired--> Holding --last section ends--> Releasing --> Idle
//!                  |     ^                  |  |
//!       taken, or  |     | push or timer    |  +-- hand-over: the next local waiter runs,
//!       failed     v     |                  |      without a request
//!                Registered <--- taken --- Passing: one request releases the old token
//!                                                   and acquires under a new one
//! ```
//!
//! The server grants a [`Tenure`], and each waiter in turn gets a *lease* of that tenure for its
//! critical section. After a limited number of hand-overs (a [`Cohort`]), the manager passes the
//! lock to the server's *waiting list*. Now and then it *yields* instead: it leaves the lock free
//! briefly, for clients that poll.
//!
//! One rule keeps this safe: an owner token is retired once its release is sent or its request may
//! have been lost, and no section ever runs under a retired token. A late request or push therefore
//! affects only a token that no section relies on.
//!
//! This file has the waiters and the timer. `requests` has what the manager sends, `responses` and
//! `pushes` what it receives, `hold` what follows a section, `turns` how long a cohort lasts,
//! `offers` a lease that is not taken, and `timeout` the end of a wait. The other submodules each
//! add one feature.

use std::{sync::Arc, time::Duration};

use super::{
    effects::{Effects, Env, Waiting},
    key_queue::KeyQueue,
    messages::RequestKind,
    phase::{Phase, Registered, Releasing},
};
use crate::{
    types::{
        kind::{Contention, Lane},
        owner::OwnerToken,
        waiter::{Refusal, Waiter},
    },
    util::clock::Instant,
};

mod adopt;
mod hold;
mod keep;
mod offers;
mod permits;
mod pushes;
mod readers;
mod requests;
mod responses;
mod retain;
#[cfg(test)]
mod tests;
mod timeout;
mod turns;

/// A view of one key for the duration of one event.
#[derive(Debug)]
pub(crate) struct Machine<'a> {
    pub(crate) queue: &'a mut KeyQueue,
    pub(crate) env: &'a Env<'a>,
    pub(crate) effects: &'a mut Effects,
}

impl Machine<'_> {
    /// Queues a waiter, and requests the lock unless a request or a tenure already exists.
    pub(crate) fn join(&mut self, waiter: &Arc<Waiter>) {
        if self.take_over(waiter) {
            return;
        }

        let now = self.env.now;
        let is_first = self.queue.waiters.is_empty();
        if is_first && self.queue.phase.pending().is_some() {
            // The last refusal was for waiters that have cancelled. This one could otherwise be
            // refused a lock that has become free.
            self.queue.reason.forget();
        }
        self.queue.waiters.push(waiter);

        if self.queue.leases().next().is_some() {
            self.queue.has_local_contention = true;
            self.verify_holders();
        }

        match &mut self.queue.phase {
            _ if self.env.lane == Lane::Permit => self.join_permits(waiter, is_first),
            Phase::Idle => self.request_first(None),
            Phase::Releasing(Releasing { token, yields, .. }) => {
                let due = self.queue.backoff.after_yield(now);
                if *yields && due < waiter.wait_deadline {
                    self.wait_out_yield(waiter, due);
                } else {
                    // The server may execute the pending release and this pass in either order.
                    // Both ways, the lock goes to the waiting list if that has members, and
                    // otherwise to this waiter.
                    let token = (!self.env.lane.is_shared()).then(|| token.clone());
                    self.request_first(token);
                }
            }
            &mut Phase::Yielded(until) if now < until && until < waiter.wait_deadline => {
                self.wait_out_yield(waiter, until);
            }
            Phase::Yielded(_) => self.request_first(None),
            Phase::Holding(_) if self.env.lane == Lane::Read => self.join_readers(is_first),
            Phase::Holding(_) => self.replace_lost_tenure(),
            Phase::Retaining(_) => self.reuse(waiter),
            Phase::Requesting(_)
            | Phase::Passing(_)
            | Phase::Registered(_)
            | Phase::Keeping(..) => {}
        }

        if waiter.wait_deadline <= now && self.queue.phase.pending().is_none() {
            self.refuse_timed_out(None);
        }
    }

    /// Queues a waiter for one lock of a set. Returns true if the key was idle, so that its request
    /// can share a script with those of the set's other locks. The first such request creates their
    /// common `token`.
    ///
    /// During a short yield, the waiter is refused. Its caller then requests this lock like any other,
    /// and so waits for the end of the yield if it has the time.
    pub(crate) fn join_set(
        &mut self,
        waiter: &Arc<Waiter>,
        token: &mut Option<OwnerToken>,
    ) -> bool {
        if self.set_waits_for_yield() {
            self.effects.wake.extend(waiter.resolve(Err(Refusal::BUSY)));
            return false;
        }

        if !matches!(self.queue.phase, Phase::Idle | Phase::Yielded(_)) {
            self.join(waiter);
            return false;
        }

        self.queue.reason.forget();
        self.queue.waiters.push(waiter);

        let token = token.get_or_insert_with(|| self.new_token());
        self.request(token.clone(), RequestKind::New);
        true
    }

    /// Delays the request of a caller that arrives during a yield. Otherwise a caller in a loop
    /// would take the lock back before other clients could find it free.
    fn wait_out_yield(&mut self, waiter: &Waiter, due: Instant) {
        // A lock delay outlasts short timeouts, and those callers must not blame the server.
        if self.env.now < self.queue.delay_yield {
            self.queue.reason.note_own_holder();
        } else {
            self.queue.reason.note_yield();
        }

        let token = self.new_token();
        let expire = waiter.settings.expire;
        self.queue.phase =
            Phase::Registered(Registered { token, kind: RequestKind::New, expire, due });
    }

    /// Removes a waiter whose future was dropped. If the waiter had been handed a lease, that lease
    /// ends.
    pub(crate) fn leave(&mut self, waiter: &Arc<Waiter>) {
        // A wait for others is dropped once it is no longer needed, although its callers stay.
        let has_left = !waiter.settings.policy().waits_for_others;
        // For permits, only the drops in a body count. With those in the queue, workers that could all
        // be served keep failing (the test `order_returns_if_all_callers_can_be_served`).
        let counts = has_left && self.env.lane == Lane::Exclusive;
        let age = self.env.now - waiter.arrived;

        // Such a drop would renew its own cause, and the order of arrival would never return.
        let section = self.queue.mean_section.uncapped;
        if counts && !self.queue.waiters.was_passed_over_in_vain(waiter, age, section) {
            self.note_departure(age);
        }

        match waiter.leave() {
            Some(lease) => {
                let in_time = lease.release(self.env.now);
                self.end_section(&lease, in_time);
            }
            None => self.remove(waiter),
        }
    }

    /// Notes that a call was dropped at this age, in the queue or in its body.
    pub(crate) fn note_departure(&mut self, age: Duration) {
        self.queue.waiters.departures.note(age, self.env.now);
    }

    /// Puts the waiter first that gets the next lease.
    fn choose_next(&mut self) {
        let section = self.queue.mean_section.uncapped;
        self.effects.passed_over = self.queue.waiters.choose_front(section, self.env.now);
    }

    fn remove(&mut self, waiter: &Arc<Waiter>) {
        self.queue.waiters.remove(waiter);
        if self.queue.waiters.is_empty() && matches!(self.queue.phase, Phase::Registered(_)) {
            self.drop_request();
            self.yield_after_delay();
        }
    }

    /// The next time at which [`on_timer`](Self::on_timer) has work.
    pub(crate) fn due(&self) -> Option<Instant> {
        let of_permits = self.queue.permits.due(self.has_blocked_waiters());
        self.phase_due().into_iter().chain(of_permits).min()
    }

    fn phase_due(&self) -> Option<Instant> {
        match &self.queue.phase {
            Phase::Registered(_) if self.queue.has_stale_position() => Some(self.env.now),
            Phase::Registered(registered) => Some(registered.due),
            Phase::Yielded(until) => Some(*until),
            Phase::Retaining(retained) => Some(retained.until),
            Phase::Holding(tenure) => {
                let has_waiters = !self.queue.waiters.is_empty();
                let readers_wait = has_waiters && self.env.lane == Lane::Read;
                let check = if readers_wait { tenure.check.due() } else { None };
                tenure.due(has_waiters, self.has_remote_waiter()).into_iter().chain(check).min()
            }
            Phase::Idle
            | Phase::Requesting(_)
            | Phase::Passing(_)
            | Phase::Releasing(_)
            | Phase::Keeping(..) => None,
        }
    }

    /// Handles the key's timer: it retries a request, wakes further waiters, or ends an offer, a
    /// yield or a retention.
    pub(crate) fn on_timer(&mut self) {
        let now = self.env.now;
        self.on_offer_timer();
        if self.phase_due().is_none_or(|due| now < due) {
            return;
        }

        match &mut self.queue.phase {
            Phase::Registered(registered) => {
                let kind = registered.kind.clone();
                let needs_new_token = matches!(kind, RequestKind::New)
                    && (self.env.waiting == Waiting::Polled || registered.token.is_outdated());
                let token =
                    if needs_new_token { self.new_token() } else { registered.token.clone() };

                self.request(token, kind);
            }
            Phase::Holding(_) => {
                self.check_share();
            }
            Phase::Yielded(_) => self.queue.phase = Phase::Idle,
            Phase::Retaining(_) => self.stop_retaining(),
            Phase::Idle
            | Phase::Requesting(_)
            | Phase::Passing(_)
            | Phase::Releasing(_)
            | Phase::Keeping(..) => {}
        }
    }

    /// Refuses the waiters that are not part of a running section.
    pub(crate) fn drain(&mut self) {
        let outside = self.queue.waiters.iter().filter(|waiter| !waiter.settings.is_enclosed);
        for waiter in outside.cloned().collect::<Vec<_>>() {
            self.effects.wake.extend(waiter.resolve(Err(Refusal::ShutDown)));
            self.remove(&waiter);
        }
    }

    /// Refuses all waiters, since the manager shuts down. Sections that are running continue.
    pub(crate) fn close(&mut self) {
        self.refuse_all(&Refusal::ShutDown);

        match &mut self.queue.phase {
            Phase::Registered(_) => self.drop_request(),
            Phase::Yielded(_) => self.queue.phase = Phase::Idle,
            Phase::Retaining(_) => self.stop_retaining(),
            _ => {}
        }
    }

    /// The refusal for a waiter that is blocked by other callers of this manager.
    fn busy(&self) -> Refusal {
        Refusal::because(self.local_contention())
    }

    fn local_contention(&self) -> Contention {
        match self.env.lane {
            Lane::Exclusive => Contention::Holder,
            Lane::Read => Contention::WaitingWriter,
            Lane::Permit => Contention::AllPermits(self.queue.permits.limit),
        }
    }

    /// Refuses the first waiters if it is too late to hand them a lease.
    fn refuse_overdue(&mut self) {
        while let Some(front) = self.queue.waiters.front()
            && self.env.now >= front.response_deadline
        {
            let Some(overdue) = self.queue.waiters.pop_front() else { break };
            self.effects.wake.extend(overdue.resolve(Err(self.busy())));
        }
    }

    fn refuse_all(&mut self, refusal: &Refusal) {
        while let Some(waiter) = self.queue.waiters.pop_front() {
            self.effects.wake.extend(waiter.resolve(Err(refusal.clone())));
        }
    }

    /// Refuses the waiters that have timed out, with `new_reason` or else the last known reason.
    fn refuse_timed_out(&mut self, new_reason: Option<Refusal>) {
        if let Some(reason) = new_reason {
            self.queue.reason.learn(reason, self.env.now);
        }

        let Some(refusal) = self.queue.reason.last() else { return };
        while let Some(timed_out) = self.queue.waiters.pop_timed_out(self.env.now) {
            self.effects.wake.extend(timed_out.resolve(Err(refusal.clone())));
        }

        self.stop_if_no_one_waits();
    }
}
