//! Sets up the cohort of a new tenure: how long its turn lasts, and when it yields.
//!
//! `protocol/cohort.rs` has the limits. This file chooses among them by what the key's queue has
//! seen: whether the lock was free, how many managers wait, and how long round trips and sections
//! take.
//!
//! Clients that poll (other libraries, managers without pushes, and all managers of a quorum) get a
//! lock only if they find it free. So the rule is that a busy lock is free now and then: a cohort
//! has a time to yield unless those clients have just had their chance, or it is fair or a readers'
//! cohort. With too few yields they time out, and with too many the lock is unused while callers
//! wait. Exclusion depends on nothing here.
//!
//! Like all of the machine, this runs under the key's mutex, on the thread that has the event.

use std::time::Duration;

use super::Machine;
use crate::{
    protocol::{
        cohort::{Cohort, Yields},
        effects::Waiting,
        messages::RequestKind,
        phase::{Pending, Phase},
    },
    types::{kind::Lane, lease::Lease},
    util::clock::Instant,
};

/// A lock is free for a round trip between a release and the request that follows its reply. If the
/// round trip is at least this long, that is yield enough for a set. With a smaller value, a set in
/// a loop leaves clients that poll too little time. With a larger one, a distant set takes a round
/// trip per lock after each yield (the cost row `retained-set`).
const LONG_YIELD: Duration = Duration::from_millis(15);

impl Machine<'_> {
    /// The cohort of a lock or share that the manager has just acquired, while `remote_waiters`
    /// other managers wait.
    pub(super) fn cohort_of_acquisition(
        &mut self,
        pending: &Pending,
        sent_at: Instant,
        remote_waiters: u32,
    ) -> Cohort {
        let now = self.env.now;

        // Clients that poll get a lock only if they find it free. If this request has found it free,
        // they have had their chance, so a manager with pushes need not yield to them later.
        //
        // A lock with `retain` is the exception: it is so rarely free that those clients would
        // starve. But if this request has overtaken a manager on the waiting list, the cohort must
        // end with a grant. After a yield, this manager could overtake a distant waiter again.
        let has_remote_waiter = remote_waiters > 0 || pending.has_remote_waiter;
        let may_retain = pending.token.is_retainable() && !has_remote_waiter;
        let was_free = pending.would_find_it_free() && !may_retain;
        let mut cohort = self.new_cohort(sent_at, has_remote_waiter, was_free);

        let is_set = self.queue.waiters.front().is_some_and(|front| front.settings.is_in_set);
        cohort.may_have_overtaken = is_set && pending.would_find_it_free();

        self.queue.round_trip = now - sent_at;
        let waited = self.queue.rivals.end_wait(now);
        // Before the first section, any length is possible, so the turn is not lengthened.
        let mean_section = self.queue.mean_section.get().unwrap_or(Duration::MAX);
        match self.env.waiting {
            Waiting::Listed => cohort.match_rivals(remote_waiters, waited, mean_section, now),
            Waiting::Polled => self.keep_yield_due(&mut cohort, &pending.kind),
        }

        cohort
    }

    /// Records the length of a section that has just ended.
    pub(super) fn note_section(&mut self, lease: &Lease, requested_at: Instant) {
        // The first lease of a tenure counts from its request, but its section begins with the
        // reply. Otherwise a short section would seem long on a distant server.
        let began = lease.acquired().max(requested_at + self.queue.round_trip);

        self.queue.mean_section.add(self.env.now - began);
    }

    /// `was_free` says that the request found the lock free, so clients that poll have just had
    /// their chance.
    pub(super) fn new_cohort(
        &self,
        requested_at: Instant,
        has_remote_waiter: bool,
        was_free: bool,
    ) -> Cohort {
        let times = self.env.yield_times;
        if self.env.waiting == Waiting::Polled {
            return Cohort::among_pollers(
                requested_at,
                has_remote_waiter,
                self.queue.backoff.distance,
                times,
            );
        }

        let yields_from = self.yields(requested_at, was_free).due(requested_at, times);
        let mut cohort = Cohort::new(requested_at, has_remote_waiter, yields_from);
        cohort.is_fair = self.queue.waiters.fair_arrival().is_some();
        cohort.keep_fair_order(self.env.demandable);
        cohort
    }

    /// Whether a set must wait for this manager's yield to end. Otherwise a set in a loop would
    /// take the lock back at once, and a rival could wait until its timeout.
    ///
    /// A set that waits requests its locks one after another. That is slow on a distant server, and
    /// needless once the release's round trip has left the lock free for long enough.
    pub(super) fn set_waits_for_yield(&self) -> bool {
        let release_has_reply = matches!(self.queue.phase, Phase::Yielded(_));
        let was_long = release_has_reply && self.queue.round_trip >= LONG_YIELD;

        self.queue.phase.is_yielding(self.env.now) && !was_long
    }

    pub(crate) fn cohort(&self) -> Option<Cohort> {
        let Phase::Holding(tenure) = &self.queue.phase else { return None };
        Some(tenure.cohort)
    }

    /// Makes this lock's turn end with that of `last`, the last lock of a set that began at
    /// `started`. That prolongs the turn, so it is not done while a rival waits. A turn from before
    /// the set is left alone too, since one set after another could prolong it for ever.
    pub(crate) fn align_turn(&mut self, last: &Cohort, started: Instant) {
        if let Phase::Holding(tenure) = &mut self.queue.phase
            && tenure.cohort.requested_at >= started
            && !tenure.cohort.has_remote_waiter
        {
            tenure.cohort.end_with(last);
        }
    }

    fn yields(&self, requested_at: Instant, was_free: bool) -> Yields {
        let now = self.env.now;
        if self.env.lane == Lane::Read {
            return Yields::Never;
        }

        if self.env.may_receive_pushes {
            return if was_free { Yields::Never } else { Yields::WithPushes };
        }

        // A manager without pushes cannot learn of waiters, so it yields even a lock that was free.
        if self.queue.waiters.has_several() && !self.queue.rivals.are_recent(now) {
            Yields::QueueAlone { round_trip: now - requested_at }
        } else {
            Yields::WithoutPushes
        }
    }

    /// Carries the time of a quorum's yield across a pass, which lets no polling manager in. If
    /// each pass chose a new time, a busy process could miss several yields in a row.
    fn keep_yield_due(&mut self, cohort: &mut Cohort, kind: &RequestKind) {
        if kind.old().is_some() {
            cohort.yields_from = self.queue.yield_due;
        } else {
            self.queue.yield_due = cohort.yields_from;
        }
    }
}
