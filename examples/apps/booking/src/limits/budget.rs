//! A budget per key that refills over time.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::Rate;

/// Allows each key a burst that refills evenly (the generic cell rate algorithm).
///
/// The crate `governor` implements it too, but cannot check without consuming, and whether a login
/// fails is known only after it was admitted.
pub(super) struct Budget<K> {
    each: Duration,
    all: Duration,
    /// The time at which each key's budget is refilled. Keys without an entry have a full budget.
    full_at: Mutex<HashMap<K, Instant>>,
}

impl<K: Hash + Eq + Clone> Budget<K> {
    pub(super) fn new(rate: Rate) -> Self {
        let each = rate.per / rate.times.get();
        Self { each, all: each * rate.times.get(), full_at: Mutex::default() }
    }

    /// Checks that a key has budget left, without consuming any.
    ///
    /// # Errors
    /// If the budget is exhausted, returns the time until the next attempt is allowed.
    pub(super) fn room(&self, key: &K, now: Instant) -> Result<(), Duration> {
        self.with_one_more(self.full_at().get(key), now).map(drop)
    }

    /// Consumes one unit of a key's budget.
    ///
    /// # Errors
    /// As [`room`](Self::room).
    pub(super) fn take(&self, key: &K, now: Instant) -> Result<(), Duration> {
        let mut full_at = self.full_at();
        let full = self.with_one_more(full_at.get(key), now)?;
        full_at.insert(key.clone(), full);
        Ok(())
    }

    /// Consumes one unit even if the budget is exhausted, which then takes longer to refill.
    pub(super) fn spend(&self, key: &K, now: Instant) {
        let mut full_at = self.full_at();
        let full = full_at.get(key).map_or(now, |at| now.max(*at)) + self.each;
        full_at.insert(key.clone(), full);
    }

    /// When the budget is full again if one more is taken.
    fn with_one_more(&self, full_at: Option<&Instant>, now: Instant) -> Result<Instant, Duration> {
        let full = full_at.map_or(now, |at| now.max(*at)) + self.each;
        match full.saturating_duration_since(now + self.all) {
            Duration::ZERO => Ok(full),
            wait => Err(wait),
        }
    }

    /// Forgets keys whose budget is full.
    pub(super) fn prune(&self, now: Instant) {
        self.full_at().retain(|_, at| *at > now);
    }

    fn full_at(&self) -> MutexGuard<'_, HashMap<K, Instant>> {
        self.full_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K> fmt::Debug for Budget<K> {
    /// Omits the keys, which are users' addresses.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget").field("each", &self.each).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, Duration, Instant, Rate};

    const MINUTE: Duration = Duration::from_mins(1);

    #[test]
    fn a_budget_is_spent_and_refills_evenly() {
        let budget = Budget::new(Rate::new(3, MINUTE));
        let began = Instant::now();
        for _ in 0..3 {
            assert_eq!(budget.take(&"ann", began), Ok(()));
        }
        assert_eq!(budget.take(&"ann", began), Err(MINUTE / 3));
        assert_eq!(budget.take(&"bob", began), Ok(()), "each has one");
        assert_eq!(budget.take(&"ann", began + MINUTE / 3), Ok(()));
        assert!(budget.take(&"ann", began + MINUTE / 3).is_err(), "one came back");
        let later = began + 2 * MINUTE;
        assert_eq!((0..9).filter(|_| budget.take(&"ann", later).is_ok()).count(), 3);
    }

    #[test]
    fn a_check_spends_nothing_and_an_overdraft_extends_the_wait() {
        let budget = Budget::new(Rate::new(2, MINUTE));
        let now = Instant::now();
        assert!((0..100).all(|_| budget.room(&"ann", now).is_ok()));
        assert!(budget.full_at().is_empty(), "a full budget takes no memory");
        for _ in 0..3 {
            budget.spend(&"ann", now);
        }
        assert_eq!(budget.room(&"ann", now), Err(MINUTE));
        assert_eq!(budget.take(&"ann", now), Err(MINUTE));
        assert_eq!(budget.take(&"ann", now + MINUTE), Ok(()));
    }

    #[test]
    fn full_budgets_are_pruned() {
        let budget = Budget::new(Rate::new(2, MINUTE));
        let now = Instant::now();
        assert_eq!(budget.take(&"ann", now), Ok(()));
        budget.prune(now + MINUTE / 4);
        assert_eq!(budget.full_at().len(), 1);
        budget.prune(now + MINUTE / 2);
        assert!(budget.full_at().is_empty());
    }
}
