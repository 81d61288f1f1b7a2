//! The state machine of one key. Each public method is an event: it changes the key's [`Phase`], and records [`Effects`] such as
//! a request to send or a waiter to wake.
//!
//! Callers of one manager queue locally as *waiters*, and the manager sends one request at a time for all of them. The request uses
//! the settings of the first waiter, and a unique *owner token*, which the server stores as the lock's record.
//!
//! ```text
//! Idle --join--> Requesting --acquired--> Holding --last section ends--> Releasing --> Idle
//!                  |     ^                  |  |
//!       taken, or  |     | push or timer    |  +-- hand-over: the next local waiter runs, without a request
//!       failed     v     |                  |
//!                Registered <--- taken --- Passing: one request releases the old token and acquires under a new one
//! ```
//!
//! The server grants a [`Tenure`], and each waiter in turn gets a *lease* of that tenure for its critical section. After a limited
//! number of hand-overs (a [`Cohort`]), the manager passes the lock to the server's *waiting list*. Now and then it *yields*
//! instead: it leaves the lock free briefly, for clients that poll.
//!
//! One rule keeps this safe: an owner token is retired once its release is sent or its request may have been lost, and no section
//! ever runs under a retired token. A late request or push therefore affects only a token that nobody relies on.
//!
//! This file has the acquisition. `hold` has what follows a section, `pushes` the server's notifications, and `timeout` the end of
//! a wait. The other submodules each add one feature.

use std::{mem, sync::Arc};

use super::{
    cohort::Cohort,
    effects::{Effects, Env},
    key_queue::KeyQueue,
    messages::{AcquireError, AcquireRequest, AcquireResponse, Fate, ReleaseRequest, RequestKind},
    phase::{Pending, Phase, Registered, Releasing},
    tenure::Tenure,
};
use crate::{
    types::{
        error::{BackendError, BackendErrorKind},
        kind::{Contention, Lane},
        options::MIN_EXPIRE,
        owner::OwnerToken,
        waiter::{Refusal, Waiter},
    },
    util::clock::Instant,
};

mod adopt;
mod hold;
mod keep;
mod permits;
mod pushes;
mod readers;
mod retain;
#[cfg(test)]
mod tests;
mod timeout;

/// With more permits than this, each request costs the server so much that a manager without pushes polls slowly.
const SLOW_POLLING_ABOVE: u16 = 100;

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
        let now = self.env.now;
        let is_first = self.queue.waiters.is_empty();
        if is_first && self.queue.phase.pending().is_some() {
            // The last refusal was for waiters that have cancelled.
            self.queue.refusal = None;
        }
        self.queue.waiters.push(waiter);
        match &mut self.queue.phase {
            _ if self.env.lane == Lane::Permit => self.join_permits(waiter, is_first),
            Phase::Idle => self.request_first(None),
            Phase::Releasing(Releasing { token, yields, .. }) => {
                let due = self.queue.backoff.after_yield(now);
                if *yields && due < waiter.wait_deadline {
                    self.wait_out_yield(waiter, due);
                } else {
                    // The server may execute the pending release and this pass in either order. Both ways, the lock goes to
                    // the waiting list if that has members, and otherwise to this waiter.
                    let token = (!self.env.lane.is_shared()).then(|| token.clone());
                    self.request_first(token);
                }
            }
            Phase::Yielded(until) if now < *until && *until < waiter.wait_deadline => {
                let due = *until;
                self.wait_out_yield(waiter, due);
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

    /// Queues a waiter for one lock of a set. Returns true if the key was idle, so that its request can share a script with
    /// those of the set's other locks. The first such request creates their common `token`.
    pub(crate) fn join_set(
        &mut self,
        waiter: &Arc<Waiter>,
        token: &mut Option<OwnerToken>,
    ) -> bool {
        if !matches!(self.queue.phase, Phase::Idle | Phase::Yielded(_)) {
            self.join(waiter);
            return false;
        }
        self.queue.refusal = None;
        self.queue.waiters.push(waiter);
        let token = token.get_or_insert_with(|| self.new_token());
        self.request(token.clone(), RequestKind::New);
        true
    }

    /// Delays the request of a caller that arrives during a yield. Otherwise a caller in a loop would take the lock back
    /// before other clients could find it free.
    fn wait_out_yield(&mut self, waiter: &Waiter, due: Instant) {
        let (token, expire) = (self.new_token(), waiter.settings.expire);
        self.queue.phase =
            Phase::Registered(Registered { token, kind: RequestKind::New, expire, due });
    }

    /// Removes a waiter whose future was dropped. If the waiter had been handed a lease, that lease ends.
    pub(crate) fn leave(&mut self, waiter: &Arc<Waiter>) {
        match waiter.leave() {
            Some(lease) => {
                let in_time = lease.release(self.env.now);
                self.end_section(&lease, in_time);
            }
            None => self.remove(waiter),
        }
    }

    fn remove(&mut self, waiter: &Arc<Waiter>) {
        self.queue.waiters.remove(waiter);
        if self.queue.waiters.is_empty() {
            self.stop_waiting();
        }
    }

    /// Handles the response to an acquisition. A response for any token but the pending one is ignored.
    pub(crate) fn on_response(
        &mut self,
        token: &OwnerToken,
        response: Result<AcquireResponse, AcquireError>,
    ) {
        let pending = match mem::replace(&mut self.queue.phase, Phase::Idle) {
            Phase::Requesting(pending) | Phase::Passing(pending) if pending.token == *token => {
                pending
            }
            other => {
                self.queue.phase = other;
                return;
            }
        };
        let now = self.env.now;
        self.queue.has_reported_outage &= response.is_err();
        self.queue.is_split = matches!(response, Ok(AcquireResponse::Split));
        match response {
            Ok(AcquireResponse::Acquired { fencing_tokens, sent_at, others }) => {
                // A retainable lock is hardly ever free between its sections, so its cohort must still yield.
                let was_free = pending.would_find_it_free() && !pending.token.is_retainable();
                let cohort = self.new_cohort(sent_at, others || pending.others, was_free);
                self.on_acquired(
                    Tenure::new(pending.token, pending.expire, fencing_tokens, cohort),
                    sent_at,
                );
                if pending.is_revoked {
                    self.on_revoke(token.clone());
                }
            }
            Ok(AcquireResponse::Permitted { count, sent_at, others, next }) => {
                self.on_permitted(pending, count, sent_at, others, next);
            }
            // On a quorum the token has ended, and no waiter is refused yet, since the votes may only be split.
            Ok(AcquireResponse::Taken) if self.env.tokens.is_for_quorum() => {
                if !self.queue.waiters.is_empty() {
                    self.request_under_new_token(None);
                }
            }
            // A plain `SET` has failed, which says nothing about the holder. A script has to follow.
            Ok(AcquireResponse::Taken) => {
                self.refuse_timed_out(Some(Refusal::BUSY));
                // The token is not on the waiting list, so there is nothing to clean up if no waiter is left.
                if !self.queue.waiters.is_empty() {
                    self.request(pending.token, RequestKind::New);
                }
            }
            Ok(AcquireResponse::Busy {
                remaining,
                holder,
                label,
                listed,
                retains,
                kept,
                cause,
            }) => {
                // The holder may have no section, and only retain the lock. This request has then made it release the lock.
                if retains && !listed && self.retry_after_demand(&pending) {
                    return;
                }
                let hands_over = holder.is_some();
                self.refuse_timed_out(Some(Refusal::Busy {
                    no_expiry: remaining.is_none(),
                    holder,
                    label,
                    cause: match (cause, self.env.lane) {
                        (Contention::PermitHolders, Lane::Permit) => {
                            Contention::AllPermits(self.queue.permits.limit)
                        }
                        _ => cause,
                    },
                }));
                // Polling is useless if the lock is kept until a fixed time, or if its release will send a push.
                let due = if kept || listed && hands_over {
                    self.queue.backoff.listed(now, remaining)
                } else if self.queue.permits.limit > SLOW_POLLING_ABOVE {
                    self.queue.backoff.slowly(now)
                } else if self.env.tokens.is_for_quorum() {
                    self.queue.backoff.polling_quorum(now, remaining)
                } else {
                    self.queue.backoff.polling(now, remaining)
                };
                self.register(pending, listed, due);
            }
            // This manager's pass has yielded the lock, or could not grant it.
            Ok(AcquireResponse::Free { listed }) => {
                self.refuse_timed_out(Some(Refusal::BUSY));
                let due = self.queue.backoff.after_yield(now);
                self.register(pending, listed, due);
            }
            // No waiter is refused, even if it does not wait. Otherwise all rivals could give up, and none would run.
            Ok(AcquireResponse::Split) => {
                let is_recent = now < self.queue.refused_at + self.env.attempt(pending.expire);
                self.queue
                    .refusal
                    .take_if(|refusal| !is_recent || !matches!(refusal, Refusal::Busy { .. }));
                let due = self.queue.backoff.slowly(now);
                self.register(pending, false, due);
            }
            Err(failed) => self.on_failure(pending, failed),
        }
        if self.env.lane == Lane::Permit {
            self.request_permits();
        }
    }

    /// Starts a tenure that the server has granted. The first waiter's hold time counts from `acquired`.
    fn on_acquired(&mut self, tenure: Tenure, acquired: Instant) {
        let now = self.env.now;
        self.queue.backoff.reset();
        // This response also settles the old token of a pass, so only the new record is left.
        self.queue.expires_by = now + tenure.expire;
        if now >= tenure.valid_until {
            let message = "the lease expired before the server's response arrived";
            let error = BackendError::new(BackendErrorKind::Timeout, message);
            self.refuse_timed_out(Some(Refusal::Backend(error)));
            if self.queue.waiters.is_empty() {
                return self.release(tenure, false);
            }
            return self.request(tenure.token, RequestKind::Again);
        }
        if self.env.lane == Lane::Read {
            return self.on_share_acquired(tenure);
        }
        match self.queue.waiters.front() {
            Some(front) if front.settings.expire == tenure.expire => {
                self.hand_over(tenure, acquired);
            }
            // The first waiter has changed since the request, and wants another lease length.
            Some(_) => self.pass_on(tenure),
            None => self.release(tenure, false),
        }
        self.refuse_timed_out(Some(Refusal::BUSY));
    }

    /// Schedules a retry. A permanent error refuses all waiters, and a transient one only those that have timed out.
    fn on_failure(&mut self, pending: Pending, failed: AcquireError) {
        let AcquireError { error, fate } = failed;
        if matches!(pending.kind, RequestKind::Demanded) {
            // The first response said that the lock is taken.
            self.refuse_timed_out(Some(Refusal::BUSY));
        }
        // The connection may have died long ago although the server is healthy. So retry once on a new connection before any
        // waiter gets the error.
        if fate == Fate::Broken && !pending.repeated && !self.queue.waiters.is_empty() {
            self.request_under_new_token(None);
            if let Some(pending) = self.queue.phase.pending_mut() {
                pending.repeated = true;
            }
            return;
        }
        let is_transient = error.is_transient();
        // A caller without a timeout, such as a candidate for leadership, would never report the failure.
        let has_no_timeout =
            self.queue.waiters.front().is_some_and(|front| front.response_deadline == Instant::FAR);
        if is_transient
            && has_no_timeout
            && !mem::replace(&mut self.queue.has_reported_outage, true)
        {
            self.effects.outage = Some(Box::new(error.clone()));
        }
        let refusal = Refusal::Backend(error);
        if !is_transient {
            self.refuse_all(&refusal);
        }
        self.refuse_timed_out(Some(refusal));
        let due = self.queue.backoff.slowly(self.env.now);
        let Pending { token, kind, expire, .. } = pending;
        let (token, kind) = match fate {
            Fate::NotExecuted => (token, kind.retried()),
            Fate::Unanswered | Fate::Broken => (self.new_token(), RequestKind::New),
        };
        self.queue.phase = Phase::Registered(Registered { token, kind, expire, due });
        if self.queue.waiters.is_empty() {
            self.stop_waiting();
        }
    }

    fn release(&mut self, tenure: Tenure, yields: bool) {
        let Tenure { token, expire, cohort, .. } = tenure;
        let expires_by = self.queue.expires_by;
        self.queue.phase = Phase::Releasing(Releasing { token: token.clone(), yields });
        let request = ReleaseRequest::new(token, expire, expires_by);
        let likely_marked = request.likely_marked || cohort.others;
        self.effects.release = Some(ReleaseRequest { yields, likely_marked, ..request });
    }

    /// `was_free`: this request found the lock free, so clients that poll have just had their chance.
    fn new_cohort(&self, requested_at: Instant, others: bool, was_free: bool) -> Cohort {
        let Env { may_receive_pushes, yield_times, .. } = *self.env;
        let from = match self.env.lane {
            Lane::Exclusive | Lane::Permit => {
                Cohort::yields_from(requested_at, may_receive_pushes, was_free, yield_times)
            }
            Lane::Read => Instant::FAR,
        };
        Cohort::new(requested_at, others, from)
    }

    /// Handles the response to a release. Returns false if the key has moved on to another token meanwhile.
    pub(crate) fn on_released(&mut self, token: &OwnerToken) -> bool {
        if self.queue.adopted.take_if(|tenure| tenure.token == *token).is_some() {
            // The lock came by a ticket, outside this queue, so the waiters get no push for its release.
            self.end_pause();
            return true;
        }
        match &self.queue.phase {
            Phase::Releasing(releasing) if releasing.token == *token => {
                self.queue.phase = if releasing.yields {
                    Phase::Yielded(self.queue.backoff.after_yield(self.env.now))
                } else {
                    Phase::Idle
                };
                true
            }
            // The request has left the lock taken without a holder, for `hold_at_least` or a ticket.
            Phase::Keeping(kept, until) if kept == token => {
                self.on_kept(*until);
                true
            }
            // Permits have no such phase, and no pass that could have released the token first.
            _ => self.env.lane == Lane::Permit,
        }
    }

    /// Waits for a push, or until `due`, after a response that found the lock taken.
    fn register(&mut self, pending: Pending, listed: bool, due: Instant) {
        let Pending { token, kind, expire, granted, .. } = pending;
        if granted.as_ref() == Some(&token) && !self.queue.waiters.is_empty() {
            return self.request(token, RequestKind::Claim);
        }
        // A request that does not join the waiting list leaves an earlier entry of its token there.
        let kind =
            if listed || kind.may_be_listed() { RequestKind::Again } else { RequestKind::New };
        self.queue.phase = Phase::Registered(Registered { token, kind, expire, due });
        if self.queue.waiters.is_empty() {
            self.stop_waiting();
        }
    }

    fn stop_waiting(&mut self) {
        if matches!(self.queue.phase, Phase::Registered(_)) {
            self.drop_request();
        }
    }

    /// Abandons a request that has not been sent. Releases its token if that token may hold the lock or be on the waiting list.
    pub(crate) fn drop_request(&mut self) {
        let (token, kind, expire) = match mem::replace(&mut self.queue.phase, Phase::Idle) {
            Phase::Registered(Registered { token, kind, expire, .. })
            | Phase::Requesting(Pending { token, kind, expire, .. })
            | Phase::Passing(Pending { token, kind, expire, .. }) => (token, kind, expire),
            _ => return,
        };
        let retired = match kind {
            RequestKind::Plain | RequestKind::New | RequestKind::Demanded => return,
            RequestKind::Again | RequestKind::Claim => token,
            // The abandoned pass would have released the old token.
            RequestKind::Pass(old) => old.token,
        };
        let expires_by = self.queue.expires_by.max(self.env.now + expire);
        self.effects.release = Some(ReleaseRequest::new(retired, expire, expires_by));
    }

    /// The next time at which [`on_timer`](Self::on_timer) has work.
    pub(crate) fn due(&self) -> Option<Instant> {
        let of_permits = self.queue.permits.due(!self.queue.waiters.is_empty());
        self.phase_due().into_iter().chain(of_permits).min()
    }

    fn phase_due(&self) -> Option<Instant> {
        match &self.queue.phase {
            Phase::Registered(registered) => Some(registered.due),
            Phase::Yielded(until) => Some(*until),
            Phase::Retaining(retained) => Some(retained.until),
            Phase::Holding(tenure) => {
                let has_waiters = !self.queue.waiters.is_empty();
                let check =
                    tenure.check.due().filter(|_| has_waiters && self.env.lane == Lane::Read);
                tenure.due(has_waiters).into_iter().chain(check).min()
            }
            Phase::Idle
            | Phase::Requesting(_)
            | Phase::Passing(_)
            | Phase::Releasing(_)
            | Phase::Keeping(..) => None,
        }
    }

    /// Handles the key's timer: it retries a request, skips a waiter that was not polled, or ends a yield or a retention.
    pub(crate) fn on_timer(&mut self) {
        let now = self.env.now;
        self.skip_unpolled_permits();
        if self.phase_due().is_none_or(|due| now < due) {
            return;
        }
        match &mut self.queue.phase {
            Phase::Registered(registered) => {
                let (mut token, kind) = (registered.token.clone(), registered.kind.clone());
                if matches!(kind, RequestKind::New) && token.is_outdated() {
                    token = self.new_token();
                }
                self.request(token, kind);
            }
            Phase::Holding(tenure) => {
                if let Some(lease) = tenure.take_unpolled(now, !self.queue.waiters.is_empty()) {
                    let in_time = lease.release(now);
                    self.end_section(&lease, in_time);
                } else if self.env.lane == Lane::Read {
                    self.check_share();
                }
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

    /// Refuses all waiters, since the manager shuts down. Sections that are running continue.
    pub(crate) fn close(&mut self) {
        self.refuse_all(&Refusal::ShutDown);
        match &mut self.queue.phase {
            Phase::Registered(_) => self.stop_waiting(),
            Phase::Yielded(_) => self.queue.phase = Phase::Idle,
            Phase::Retaining(_) => self.stop_retaining(),
            _ => {}
        }
    }

    /// The refusal for a waiter that other callers of this manager keep from the lock.
    fn busy(&self) -> Refusal {
        Refusal::because(match self.env.lane {
            Lane::Exclusive => Contention::Holder,
            Lane::Read => Contention::WaitingWriter,
            Lane::Permit => Contention::AllPermits(self.queue.permits.limit),
        })
    }

    /// Refuses the first waiters if it is too late to hand them a lease.
    fn refuse_overdue(&mut self) {
        while self
            .queue
            .waiters
            .front()
            .is_some_and(|front| self.env.now >= front.response_deadline)
            && let Some(overdue) = self.queue.waiters.pop_front()
        {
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
        if new_reason.is_some() {
            self.queue.refused_at = self.env.now;
        }
        self.queue.refusal = new_reason.or(self.queue.refusal.take());
        let Some(refusal) = &self.queue.refusal else { return };
        while let Some(timed_out) = self.queue.waiters.pop_timed_out(self.env.now) {
            self.effects.wake.extend(timed_out.resolve(Err(refusal.clone())));
        }
        if self.queue.waiters.is_empty() && matches!(self.queue.phase, Phase::Registered(_)) {
            self.stop_waiting();
        }
    }

    /// Sends the request for a waiter that found the queue empty. `old` is a token to release with it.
    fn request_first(&mut self, old: Option<OwnerToken>) {
        self.queue.refusal = None;
        if old.is_none() && self.can_use_plain_set() {
            self.request(self.new_token(), RequestKind::Plain);
        } else {
            self.request_under_new_token(old);
        }
    }

    /// Requests the lock under a new token. If there is an `old` token, the same request releases it.
    fn request_under_new_token(&mut self, old: Option<OwnerToken>) {
        match old {
            Some(old) if self.env.lane.is_shared() => {
                // The store has no pass for a share.
                self.effects.release =
                    Some(ReleaseRequest::new(old, self.env.attempt, self.queue.expires_by));
                self.request_under_new_token(None);
            }
            Some(old) => self.pass(old, false),
            None => self.request(self.new_token(), RequestKind::New),
        }
    }

    /// Whether `SET NX` is enough for the first request. It returns no fencing token and joins no waiting list, so the waiter
    /// must be unfenced, and have time for a second request.
    fn can_use_plain_set(&self) -> bool {
        let unfenced = self.queue.waiters.front().is_some_and(|front| !front.settings.fenced);
        unfenced && !self.env.lane.is_shared() && self.queue.waiters.can_wait(self.env.now)
    }

    /// Releases `old` and requests the lock again, in one script. With `yields`, the script leaves the lock free.
    fn pass(&mut self, old: OwnerToken, yields: bool) {
        let old = ReleaseRequest {
            yields,
            ..ReleaseRequest::new(old, MIN_EXPIRE, self.queue.expires_by)
        };
        self.request(self.new_token(), RequestKind::Pass(old));
    }

    fn request(&mut self, token: OwnerToken, mut kind: RequestKind) {
        let (block, further) = (self.tokens_to_reserve(), self.further_tokens());
        let (now, queue) = (self.env.now, &mut *self.queue);
        let expire = queue.waiters.front().map_or(MIN_EXPIRE, |leader| leader.settings.expire);
        if let RequestKind::Pass(old) = &mut kind {
            // If the script grants the lock to another manager, the time to claim it depends on this lease length.
            (old.expire, old.expires_by) = (expire, queue.expires_by);
        }
        self.effects.acquire = Some(AcquireRequest {
            key: self.env.key.clone(),
            token: token.clone(),
            further: further.clone(),
            kind: kind.clone(),
            expire,
            block,
            wait: queue.waiters.can_wait(now),
        });
        queue.expires_by = queue.expires_by.max(now + expire);
        let phase =
            if matches!(kind, RequestKind::Pass(_)) { Phase::Passing } else { Phase::Requesting };
        queue.phase = phase(Pending {
            token,
            further,
            kind,
            expire,
            repeated: false,
            is_last_try: false,
            granted: None,
            others: false,
            is_revoked: false,
        });
    }
}
