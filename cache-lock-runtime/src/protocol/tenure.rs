//! A tenure: the lock as a manager holds it under one owner token, and the leases that it issues to
//! the manager's callers. Readers hold many leases of one tenure at once, other callers one at a
//! time.
//!
//! ```text
//! issue_lease --> offered --the waiter is polled--> in use --the section ends--> removed
//!                    |                                                              ^
//!                    +----- another caller takes it over, or the offer ends --------+
//! ```
//!
//! Most leases are issued without a request, so this file must keep what the server would otherwise
//! check:
//!
//! - No lease is valid for longer than the server's record, or two processes could hold the lock.
//! - No two callers see the same fencing token, or a fenced write could not order them.
//! - A lease is taken over only if its waiter has not taken it, or two sections would run at once.
//!
//! All of this runs under the key's mutex, on the thread that has the event. Without that mutex, a
//! waiter may take its lease, and a lease may be renewed or end.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{cohort::Cohort, effects::Env, offer::Offer};
use crate::{
    types::{
        fence::TokenRange,
        kind::{Contention, Lane},
        lease::{Lease, LeaseTerms, valid_until},
        options::Settings,
        owner::OwnerToken,
        waiter::{Refusal, Waiter},
    },
    util::clock::Instant,
};

/// A tenure begins with the response to a successful acquisition, and ends with the request that
/// releases its token.
#[derive(Debug)]
pub(super) struct Tenure {
    pub(super) token: OwnerToken,
    /// The lease length that the manager requested.
    pub(super) expire: Duration,
    /// This does not include the renewals of a lease until that lease is removed.
    pub(super) valid_until: Instant,
    pub(super) fencing_tokens: TokenRange,
    pub(super) cohort: Cohort,
    /// The server has reported that the token no longer holds the lock.
    pub(super) is_gone: bool,
    /// The server has reported that another manager waits. Unlike `cohort.has_remote_waiter`, this
    /// is not set when a push may have been lost, so a reconnect does not cut an offer short.
    pub(super) is_demanded: bool,
    /// Only a tenure of readers uses it (`machine/readers.rs`).
    pub(super) check: Check,
    /// Stored apart from `rest`, so that an exclusive lock allocates nothing.
    first: Option<Arc<Lease>>,
    /// Keyed by `Lease::position`, since thousands of readers may end in any order.
    rest: BTreeMap<u64, Arc<Lease>>,
    /// The last offer, until the manager has seen that it was taken.
    pub(super) offer: Option<Offer>,
    /// Only readers have several offers at once. One that was taken may stay here until it ends,
    /// which is harmless, since only an untaken lease can be withdrawn.
    earlier_offers: VecDeque<Offer>,
}

/// Before new readers join, a renewal checks whether a writer waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// The next check may be sent from this time on.
    Due(Instant),
    /// A writer probably waits, so the check is postponed until this time. But no check has
    /// confirmed that yet, so one is sent at once for a reader that cannot wait that long.
    Deferred(Instant),
    /// A check was submitted at this time, which distinguishes its reply from that of an older one.
    Sent(Instant),
}

impl Check {
    pub(super) fn due(self) -> Option<Instant> {
        match self {
            Self::Due(due) | Self::Deferred(due) => Some(due),
            Self::Sent(_) => None,
        }
    }
}

impl Tenure {
    /// The validity counts from the time at which the request was sent. The server starts counting
    /// later, so its record outlasts the tenure, however late the reply is.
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
            is_demanded: cohort.has_remote_waiter,
            check: Check::Due(Instant::FAR),
            first: None,
            rest: BTreeMap::new(),
            offer: None,
            earlier_offers: VecDeque::new(),
        }
    }

    /// Creates a lease for a waiter, whose hold time counts from `acquired`. The caller must have
    /// checked that the tenure is valid, and [has a fencing token](Self::has_fencing_token_for).
    pub(super) fn issue_lease(
        &mut self,
        waiter: &Arc<Waiter>,
        acquired: Instant,
        env: &Env<'_>,
    ) -> Arc<Lease> {
        let valid_until = match env.lane {
            // Another reader may have requested a longer lease. Without this limit, this reader
            // would stay valid beyond its own `expire`.
            Lane::Read => self.valid_until.min(valid_until(env.now, waiter.settings.expire)),
            Lane::Exclusive | Lane::Permit => self.valid_until,
        };

        // The offer copies the range before the lease takes a token, so that a take-over can reuse
        // that token.
        let offer = Offer::new(waiter, self.fencing_tokens, env);
        if let Some(earlier) = self.offer.replace(offer) {
            self.earlier_offers.push_back(earlier);
        }

        let fence = if waiter.settings.fenced { self.fencing_tokens.take() } else { None };
        let terms = LeaseTerms {
            key: env.key.key().clone(),
            owner: self.token.clone(),
            fence,
            settings: waiter.settings,
            valid_until,
            manager: env.manager,
        };
        let mut lease = Lease::new(terms, acquired);
        lease.position = self.rest.last_key_value().map_or(0, |(last, _)| last + 1);

        let lease = Arc::new(lease);
        if self.first.is_none() {
            self.first = Some(Arc::clone(&lease));
        } else {
            self.rest.insert(lease.position, Arc::clone(&lease));
        }
        self.cohort.count_section();

        lease
    }

    /// Removes a lease whose section has ended. Returns false if the lease belongs to another
    /// tenure.
    pub(super) fn remove_lease(&mut self, lease: &Arc<Lease>) -> bool {
        // A lost section may end after its tenure has been replaced. Its position may then be that
        // of a running reader, so the leases themselves are compared.
        if self.first.as_ref().is_some_and(|first| Arc::ptr_eq(first, lease)) {
            self.first = self.rest.pop_last().map(|(_, next)| next);
        } else if self.rest.get(&lease.position).is_some_and(|own| Arc::ptr_eq(own, lease)) {
            self.rest.remove(&lease.position);
        } else {
            return false;
        }

        // Otherwise each hand-over would leave an offer behind, and the timer would fire for it.
        if self.first.is_none() {
            self.offer = None;
            self.earlier_offers.clear();
        }

        // A renewal or an `extend` has moved the record's expiry too, and `suits` must see that.
        self.valid_until = self.valid_until.max(lease.deadline());
        true
    }

    pub(super) fn has_leases(&self) -> bool {
        self.first.is_some()
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Arc<Lease>> {
        self.first.iter().chain(self.rest.values())
    }

    /// Records that a waiter is being polled. It is about to take its lease, so the offer needs no
    /// timer.
    pub(super) fn polled(&mut self, waiter: &Arc<Waiter>) {
        if self.offer.as_ref().is_some_and(|offer| Arc::ptr_eq(&offer.waiter, waiter)) {
            self.offer = None;
        }
    }

    fn oldest_offer_ends(&self, has_remote_waiter: bool) -> Option<Instant> {
        let oldest = self.earlier_offers.front().or(self.offer.as_ref())?;
        Some(oldest.ends(has_remote_waiter))
    }

    /// The next time at which an offer ends, or further waiters are woken. `has_waiters` says that
    /// other callers of this manager wait, and `has_remote_waiter` that another manager does.
    pub(super) fn due(&self, has_waiters: bool, has_remote_waiter: bool) -> Option<Instant> {
        let wakes_at = if has_waiters { self.offer.as_ref().map(Offer::wakes_at) } else { None };
        self.oldest_offer_ends(has_remote_waiter).into_iter().chain(wakes_at).min()
    }

    pub(super) fn take_ended_offer(
        &mut self,
        now: Instant,
        has_remote_waiter: bool,
    ) -> Option<Offer> {
        if now < self.oldest_offer_ends(has_remote_waiter)? {
            return None;
        }

        if self.earlier_offers.is_empty() {
            self.offer.take()
        } else {
            self.earlier_offers.pop_front()
        }
    }

    /// Replaces the offered lease with one for `waiter`, which is being polled. The displaced
    /// waiter rejoins the queue when it is polled, or reports `cause` if it has timed out by then.
    pub(super) fn take_over(
        &mut self,
        waiter: &Arc<Waiter>,
        cause: Contention,
        env: &Env<'_>,
    ) -> Option<Arc<Lease>> {
        let offer = self.offer.as_ref()?;
        let settings = &waiter.settings;
        let now = env.now;

        // Without the head start, a new caller would overtake each waiter that was woken a moment
        // ago. A caller with a `delay` rejoins after a wake-up, so it is not new.
        let is_too_early = waiter.delay.is_none() && now < offer.head_start_ends;
        // If the record is gone, another process may hold the lock.
        if self.is_gone || is_too_early {
            return None;
        }

        let fencing_tokens = offer.fencing_tokens;
        let lacks_fencing_token = settings.fenced && fencing_tokens.is_empty();
        // `suits` would check the tenure's own range, which lacks the offer's fencing token.
        let length_suits = self.suits(&Settings { fenced: false, ..*settings }, now);
        // A permit that was acquired under a higher limit may be one too many for this caller.
        let exceeds_limit = env.lane == Lane::Permit && self.token.permits() > settings.permits;
        if lacks_fencing_token || !length_suits || exceeds_limit {
            // This caller needs a request, which cannot be sent until the offer has ended.
            self.offer.as_mut()?.is_in_the_way = true;
            return None;
        }

        // The waiter may have taken its lease on another thread, and then its section is running.
        let untaken = offer.waiter.withdraw_offer(Some(Refusal::Displaced(offer.woken, cause)))?;
        untaken.release(now);
        self.remove_lease(&untaken);
        self.fencing_tokens = fencing_tokens;

        let lease = self.issue_lease(waiter, now, env);
        self.polled(waiter);
        Some(lease)
    }

    /// Whether a waiter can use the rest of the tenure. The rest must not exceed the waiter's
    /// `expire`, or a crash would block the key for longer than the waiter allows.
    pub(super) fn suits(&self, settings: &Settings, now: Instant) -> bool {
        self.has_fencing_token_for(settings)
            && self.lasts_for(settings, now)
            && self.valid_until - now <= settings.expire
    }

    /// Whether enough of the tenure is left for a waiter. With renewal, half of its lease is
    /// enough, since renewal starts at once. Without renewal, it needs nine tenths.
    ///
    /// Larger fractions replace more hand-overs with a pass. With smaller ones, a body may lose its
    /// lock long before its `expire`.
    pub(super) fn lasts_for(&self, settings: &Settings, now: Instant) -> bool {
        // The allowance for clock drift is left out, since not even a new tenure has that time.
        let requested = valid_until(now, settings.expire) - now;
        let needed = if settings.renew { requested / 2 } else { requested / 10 * 9 };
        self.valid_until - now >= needed
    }

    /// Whether a fencing token is left for a waiter, or it needs none.
    pub(super) fn has_fencing_token_for(&self, settings: &Settings) -> bool {
        !settings.fenced || !self.fencing_tokens.is_empty()
    }
}
