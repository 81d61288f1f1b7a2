//! Serializes the requests of one user, or of one network.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Semaphore;

/// One request of each key at a time in this replica.
///
/// Requests queue for shared resources, such as places and cores. A user or network with many
/// requests would occupy that queue many times over, so all but its first request wait here before
/// they join it.
#[derive(Debug)]
pub(crate) struct Turns<K: Hash + Eq>(Mutex<HashMap<K, Arc<Semaphore>>>);

/// A key's turn, or a place in the queue for it. Dropping a turn starts the next one.
#[derive(Debug)]
pub(crate) struct Turn<'a, K: Hash + Eq> {
    turns: &'a Turns<K>,
    key: K,
    /// The key's queue. `None` once this request has left it.
    line: Option<Arc<Semaphore>>,
    begun: bool,
}

impl<K: Hash + Eq> Default for Turns<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Hash + Eq + Copy> Turns<K> {
    /// Waits for the turn of `key`. Returns `None` after the timeout `timeout`.
    ///
    /// # Cancel safety
    /// A dropped call just leaves the queue.
    pub(crate) async fn take(&self, key: K, timeout: Duration) -> Option<Turn<'_, K>> {
        let new = || Arc::new(Semaphore::new(1));
        let line = self.lines().entry(key).or_insert_with(new).clone();
        let mut turn = Turn { turns: self, key, line: Some(line), begun: false };
        // This clone is dropped before `turn`, whose destructor counts the references.
        let line = turn.line.clone()?;
        let begun = tokio::time::timeout(timeout, line.acquire()).await;
        begun.ok()?.ok()?.forget();
        turn.begun = true;
        Some(turn)
    }
}

impl<K: Hash + Eq> Turns<K> {
    fn lines(&self) -> MutexGuard<'_, HashMap<K, Arc<Semaphore>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Hash + Eq> Drop for Turn<'_, K> {
    fn drop(&mut self) {
        let mut lines = self.turns.lines();
        let Some(line) = self.line.take() else { return };
        if self.begun {
            line.add_permits(1);
        }
        // References are cloned under this same mutex, so the last request can remove the queue
        // without another joining meanwhile.
        drop(line);
        if lines.get(&self.key).is_some_and(|line| Arc::strong_count(line) == 1) {
            lines.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Turns};
    use crate::domain::UserId;

    const AT_ONCE: Duration = Duration::ZERO;
    const MINUTE: Duration = Duration::from_mins(1);

    #[tokio::test]
    async fn a_key_has_one_turn_at_a_time_and_others_have_theirs() {
        let turns = Turns::default();
        let [ann, bob] = [UserId::random(), UserId::random()];
        let first = turns.take(ann, MINUTE).await.expect("nobody is before");
        assert!(turns.take(ann, AT_ONCE).await.is_none());
        assert!(turns.take(bob, AT_ONCE).await.is_some());
        let (next, ()) = tokio::join!(turns.take(ann, MINUTE), async {
            tokio::task::yield_now().await;
            drop(first);
        });
        assert!(next.is_some(), "a turn that ends is the next one's");
        assert!(turns.take(ann, AT_ONCE).await.is_none());
    }

    #[tokio::test]
    async fn unused_keys_are_removed() {
        let turns = Turns::default();
        let ann = UserId::random();
        let first = turns.take(ann, MINUTE).await;
        assert!(turns.take(ann, AT_ONCE).await.is_none());
        // A request that is dropped while it waits.
        assert!(tokio::time::timeout(AT_ONCE, turns.take(ann, MINUTE)).await.is_err());
        assert_eq!(turns.lines().len(), 1);
        drop(first);
        assert!(turns.lines().is_empty());
        assert!(turns.take(ann, AT_ONCE).await.is_some());
    }
}
