//! A tenure: the lock as a manager has it from the server, and the leases that its callers hold of it.
//!
//! A tenure carries any number of leases. The machine decides how many: for an exclusive lock, one at a time.

use std::{sync::Arc, time::Duration};

use super::{
    cohort::Cohort,
    effects::{Env, POLLED_WITHIN},
};
use crate::{
    types::{
        fence::Numbers,
        lease::{Lease, LeaseTerms, valid_until},
        options::Settings,
        owner::OwnerToken,
        waiter::Waiter,
    },
    util::clock::Instant,
};

/// Lasts from the response that grants a lock to the request that ends its token.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) token: OwnerToken,
    /// The length that the manager asked for.
    pub(super) expire: Duration,
    /// Includes the extensions of a lease once the lease is taken back.
    pub(super) valid_until: Instant,
    pub(super) numbers: Numbers,
    pub(super) cohort: Cohort,
    /// The server has answered that the record is not the token's.
    pub(super) is_gone: bool,
    /// Apart from the rest, so that an exclusive lock allocates nothing.
    first: Option<Lent>,
    rest: Vec<Lent>,
}

/// A lease that a caller holds, or is about to take.
#[derive(Debug)]
struct Lent {
    lease: Arc<Lease>,
    handed: Option<Handed>,
}

/// A waiter that was handed a lease, and has not been polled since.
#[derive(Debug)]
struct Handed {
    waiter: Arc<Waiter>,
    at: Instant,
    polled_within: Duration,
}

impl Handed {
    fn due(&self, others_wait: bool) -> Instant {
        self.at
            + if others_wait { self.polled_within.min(POLLED_WITHIN) } else { self.polled_within }
    }
}

impl Tenure {
    /// Its validity counts from the request that began the cohort.
    pub(super) fn new(
        token: OwnerToken,
        expire: Duration,
        numbers: Numbers,
        cohort: Cohort,
    ) -> Self {
        let valid_until = valid_until(cohort.asked, expire);
        let (first, rest) = (None, Vec::new());
        Self { token, expire, valid_until, numbers, cohort, is_gone: false, first, rest }
    }

    /// Makes a lease for a waiter, which counts as a holder from `acquired` on.
    pub(super) fn lend(
        &mut self,
        waiter: &Arc<Waiter>,
        acquired: Instant,
        env: &Env<'_>,
    ) -> Arc<Lease> {
        let terms = LeaseTerms {
            key: env.key.clone(),
            owner: self.token.clone(),
            fence: if waiter.settings.fenced { self.numbers.take() } else { None },
            settings: waiter.settings,
            valid_until: self.valid_until,
            manager: env.manager,
            enclosing: waiter.enclosing.clone(),
        };
        let lease = Arc::new(Lease::new(terms, acquired));
        let polled_within = env.polled_within(waiter.settings.expire);
        let handed = Some(Handed { waiter: Arc::clone(waiter), at: env.now, polled_within });
        let lent = Lent { lease: Arc::clone(&lease), handed };
        match self.first {
            None => self.first = Some(lent),
            Some(_) => self.rest.push(lent),
        }
        self.cohort.handed_over();
        lease
    }

    /// Takes back a lease whose section has ended. False if the lease is of another tenure.
    pub(super) fn take_back(&mut self, lease: &Arc<Lease>) -> bool {
        let Some(place) = self.leases().position(|own| Arc::ptr_eq(own, lease)) else {
            return false;
        };
        match place.checked_sub(1) {
            None => self.first = self.rest.pop(),
            Some(place) => drop(self.rest.swap_remove(place)),
        }
        self.valid_until = self.valid_until.max(lease.deadline());
        true
    }

    pub(super) fn has_leases(&self) -> bool {
        self.first.is_some()
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Arc<Lease>> {
        self.lent().map(|lent| &lent.lease)
    }

    /// A waiter is being polled, so it takes its lease.
    pub(super) fn polled(&mut self, waiter: &Arc<Waiter>) {
        for lent in self.lent_mut() {
            lent.handed.take_if(|handed| Arc::ptr_eq(&handed.waiter, waiter));
        }
    }

    /// When the next unpolled waiter loses its turn. `has_waiters`: other callers of this manager wait.
    pub(super) fn due(&self, has_waiters: bool) -> Option<Instant> {
        let others_wait = has_waiters || self.cohort.others;
        self.lent().filter_map(|lent| Some(lent.handed.as_ref()?.due(others_wait))).min()
    }

    /// Takes the lease from one waiter that was not polled in time.
    pub(super) fn take_unpolled(&mut self, now: Instant, has_waiters: bool) -> Option<Arc<Lease>> {
        let others_wait = has_waiters || self.cohort.others;
        let is_due = |handed: &mut Handed| handed.due(others_wait) <= now;
        self.lent_mut().find_map(|lent| lent.handed.take_if(is_due)?.waiter.take_handed())
    }

    fn lent(&self) -> impl Iterator<Item = &Lent> {
        self.first.iter().chain(&self.rest)
    }

    fn lent_mut(&mut self) -> impl Iterator<Item = &mut Lent> {
        self.first.iter_mut().chain(&mut self.rest)
    }

    /// Whether the rest of the tenure suits a waiter. A longer rest than it asks for would keep the lock from
    /// others for longer if it crashes. The renewal, which begins at once, makes up for a shorter one;
    /// without renewal nearly all must be left.
    pub(super) fn suits(&self, settings: &Settings, now: Instant) -> bool {
        let asked = valid_until(now, settings.expire) - now;
        let least = if settings.renew { asked / 2 } else { asked / 10 * 9 };
        let left = self.valid_until - now;
        self.has_number_for(settings) && left >= least && left <= settings.expire
    }

    /// Whether there is a number for a waiter, if it needs one.
    pub(super) fn has_number_for(&self, settings: &Settings) -> bool {
        !settings.fenced || !self.numbers.is_empty()
    }
}
