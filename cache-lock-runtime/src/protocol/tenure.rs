//! A tenure: one grant of the lock to a manager, and the leases that its callers hold under that grant.
//!
//! Readers hold many leases of one tenure at once. Other callers hold one at a time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{
    cohort::Cohort,
    effects::{Env, POLLED_WITHIN},
};
use crate::{
    types::{
        fence::TokenRange,
        kind::Lane,
        lease::{Lease, LeaseTerms, valid_until},
        options::Settings,
        owner::OwnerToken,
        waiter::Waiter,
    },
    util::clock::Instant,
};

/// The factor by which a turn grows after one that was lost.
const TURN_GROWTH: u32 = 4;

/// It begins with the response that grants the lock, and ends with the request that releases its token.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) token: OwnerToken,
    /// The lease length that the manager requested.
    pub(super) expire: Duration,
    /// A lease's renewals count here only once that lease is removed.
    pub(super) valid_until: Instant,
    pub(super) fencing_tokens: TokenRange,
    pub(super) cohort: Cohort,
    /// The server has reported that the token no longer holds the lock.
    pub(super) is_gone: bool,
    /// The server has reported that another manager waits. The cohort also assumes that when a push may have been lost.
    pub(super) is_demanded: bool,
    pub(super) check: Check,
    /// Stored apart from `rest`, so that an exclusive lock allocates nothing.
    first: Option<Arc<Lease>>,
    /// By their addresses, since thousands of readers may end in any order.
    rest: BTreeMap<usize, Arc<Lease>>,
    last_handed: Option<Handed>,
    earlier_handed: VecDeque<Handed>,
}

/// The extension by which waiting readers find out whether they may join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// The next one may be sent from this time on.
    Due(Instant),
    /// One was submitted at this time.
    Sent(Instant),
}

impl Check {
    pub(super) fn due(self) -> Option<Instant> {
        match self {
            Self::Due(due) => Some(due),
            Self::Sent(_) => None,
        }
    }
}

/// A waiter that was handed a lease, and has not been polled since.
#[derive(Debug)]
struct Handed {
    waiter: Arc<Waiter>,
    at: Instant,
    polled_within: Duration,
}

impl Handed {
    /// A caller that has lost a turn and was polled again is slow rather than parked, so each of its turns is longer than the
    /// last, up to its whole lease.
    fn due(&self, others_wait: bool) -> Instant {
        let first =
            if others_wait { self.polled_within.min(POLLED_WITHIN) } else { self.polled_within };
        let turn = first.saturating_mul(TURN_GROWTH.saturating_pow(self.waiter.lost_turns));
        self.at + turn.min(self.waiter.settings.expire)
    }
}

impl Tenure {
    /// The validity counts from the time at which the cohort's request was sent.
    pub(super) fn new(
        token: OwnerToken,
        expire: Duration,
        fencing_tokens: TokenRange,
        cohort: Cohort,
    ) -> Self {
        let valid_until = valid_until(cohort.requested_at, expire);
        Self {
            token,
            expire,
            valid_until,
            fencing_tokens,
            cohort,
            is_gone: false,
            is_demanded: cohort.others,
            check: Check::Due(Instant::FAR),
            first: None,
            rest: BTreeMap::new(),
            last_handed: None,
            earlier_handed: VecDeque::new(),
        }
    }

    /// Creates a lease for a waiter, whose hold time counts from `acquired`.
    pub(super) fn lend(
        &mut self,
        waiter: &Arc<Waiter>,
        acquired: Instant,
        env: &Env<'_>,
    ) -> Arc<Lease> {
        let valid_until = match env.lane {
            // Another reader may have requested a longer lease.
            Lane::Read => self.valid_until.min(valid_until(env.now, waiter.settings.expire)),
            Lane::Exclusive | Lane::Permit => self.valid_until,
        };
        let terms = LeaseTerms {
            key: env.key.clone(),
            owner: self.token.clone(),
            fence: if waiter.settings.fenced { self.fencing_tokens.take() } else { None },
            settings: waiter.settings,
            valid_until,
            manager: env.manager,
        };
        let lease = Arc::new(Lease::new(terms, acquired));
        let polled_within = env.polled_within(waiter.settings.expire);
        let handed = Handed { waiter: Arc::clone(waiter), at: env.now, polled_within };
        if let Some(earlier) = self.last_handed.replace(handed) {
            self.earlier_handed.push_back(earlier);
        }
        match self.first {
            None => self.first = Some(Arc::clone(&lease)),
            Some(_) => drop(self.rest.insert(Arc::as_ptr(&lease).addr(), Arc::clone(&lease))),
        }
        self.cohort.handed_over();
        lease
    }

    /// Removes a lease whose section has ended. Returns false if the lease belongs to another tenure.
    pub(super) fn remove_lease(&mut self, lease: &Arc<Lease>) -> bool {
        if self.first.as_ref().is_some_and(|first| Arc::ptr_eq(first, lease)) {
            self.first = self.rest.pop_last().map(|(_, next)| next);
        } else if self.rest.remove(&Arc::as_ptr(lease).addr()).is_none() {
            return false;
        }
        if self.first.is_none() {
            self.last_handed = None;
            self.earlier_handed.clear();
        }
        self.valid_until = self.valid_until.max(lease.deadline());
        true
    }

    pub(super) fn has_leases(&self) -> bool {
        self.first.is_some()
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Arc<Lease>> {
        self.first.iter().chain(self.rest.values())
    }

    /// Records that a waiter is being polled, so it cannot lose its turn.
    pub(super) fn polled(&mut self, waiter: &Arc<Waiter>) {
        self.last_handed.take_if(|handed| Arc::ptr_eq(&handed.waiter, waiter));
    }

    /// When the next unpolled waiter loses its turn. `has_waiters`: other callers of this manager wait.
    pub(super) fn due(&self, has_waiters: bool) -> Option<Instant> {
        let oldest = self.earlier_handed.front().or(self.last_handed.as_ref())?;
        let others =
            if oldest.waiter.settings.is_in_set { self.is_demanded } else { self.cohort.others };
        Some(oldest.due(has_waiters || others))
    }

    /// Doubles the turn of a set's slow caller, who would otherwise have to request all locks again. The turn ends with the
    /// caller's timeout, or when the lease needs its first renewal. Returns false if the turn stays as it is.
    pub(super) fn prolong_turn_of_set(&mut self, now: Instant) -> bool {
        let Some(Handed { waiter, at, polled_within }) = &mut self.last_handed else {
            return false;
        };
        let Settings { is_in_set, renew, expire, .. } = waiter.settings;
        let end = waiter.response_deadline.min(*at + expire / 3);
        let is_prolonged = is_in_set && renew && now < end && waiter.has_untaken_lease();
        if is_prolonged {
            *polled_within = ((now - *at) * 2).min(end - *at);
        }
        is_prolonged
    }

    /// Takes the lease from one waiter that was not polled in time.
    pub(super) fn take_unpolled(&mut self, now: Instant, has_waiters: bool) -> Option<Arc<Lease>> {
        while self.due(has_waiters)? <= now {
            let oldest = self.earlier_handed.pop_front().or_else(|| self.last_handed.take())?;
            if let Some(lease) = oldest.waiter.take_handed() {
                return Some(lease);
            }
        }
        None
    }

    /// Whether a waiter can use the rest of the tenure. The rest must not exceed the waiter's `expire`, or a crash would block
    /// the key for longer than the waiter allows.
    pub(super) fn suits(&self, settings: &Settings, now: Instant) -> bool {
        self.has_fencing_token_for(settings)
            && self.lasts_for(settings, now)
            && self.valid_until - now <= settings.expire
    }

    /// Whether enough of the tenure is left for a waiter. With renewal, half of its lease is enough, since renewal starts at once.
    /// Without renewal, it needs nine tenths.
    pub(super) fn lasts_for(&self, settings: &Settings, now: Instant) -> bool {
        let requested = valid_until(now, settings.expire) - now;
        self.valid_until - now >= if settings.renew { requested / 2 } else { requested / 10 * 9 }
    }

    /// Whether a fencing token is left for a waiter, or it needs none.
    pub(super) fn has_fencing_token_for(&self, settings: &Settings) -> bool {
        !settings.fenced || !self.fencing_tokens.is_empty()
    }
}
