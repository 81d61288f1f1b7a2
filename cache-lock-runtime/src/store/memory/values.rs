//! The values of single flights, in memory.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use super::{MemoryStore, Records};
use crate::{
    store::values::{Read, StoredValue, ValueName, Written},
    types::owner::OwnerToken,
    util::clock::Instant,
};

/// The values of single flights. Each read removes the expired values, which is enough because a
/// read precedes every write.
#[derive(Default)]
pub(super) struct Values {
    by_name: HashMap<ValueName, (Instant, Arc<str>)>,
    /// The names, ordered by expiry.
    ends: BTreeSet<(Instant, ValueName)>,
    /// The values that were invalidated while their locks were held.
    notes: BTreeSet<ValueName>,
}

impl MemoryStore {
    pub(crate) fn recorded(&self, name: &ValueName, read: Read<'_>) -> Option<StoredValue> {
        let now = Instant::now();
        let mut records = self.records.lock();
        records.values.remove_ended(now);
        if matches!(read, Read::Locked(token) if records.is_holder(name, token, now)) {
            records.values.notes.remove(name);
        }

        let (ends, text) = records.values.by_name.get(name)?;
        Some(StoredValue { text: text.as_bytes().to_vec(), remaining: *ends - now })
    }

    pub(crate) fn record(
        &self,
        name: &ValueName,
        token: &OwnerToken,
        text: &str,
        lifetime: Duration,
    ) -> Written {
        let now = Instant::now();
        let mut records = self.records.lock();

        if !records.is_holder(name, token, now) {
            Written::LockLost
        } else if records.values.notes.contains(name) {
            Written::Invalidated
        } else {
            records.values.insert(name, now + lifetime, text.into());
            Written::Stored
        }
    }

    pub(crate) fn invalidate(&self, name: &ValueName) {
        let Records { values, by_key, .. } = &mut *self.records.lock();

        values.remove(name);
        values.notes.insert(name.clone());
        values.notes.retain(|name| by_key.contains_key(&name.key));
    }

    /// Returns the number of recorded values that have not been removed yet. For this project's
    /// tests.
    #[doc(hidden)]
    #[must_use]
    pub fn results(&self) -> usize {
        self.records.lock().values.by_name.len()
    }
}

impl Records {
    fn is_holder(&self, name: &ValueName, token: &OwnerToken, now: Instant) -> bool {
        let record = self.by_key.get(&name.key);
        record.is_some_and(|record| record.token.as_ref() == Some(token) && now < record.ends)
    }
}

impl Values {
    fn insert(&mut self, name: &ValueName, ends: Instant, text: Arc<str>) {
        self.remove(name);
        self.by_name.insert(name.clone(), (ends, text));
        self.ends.insert((ends, name.clone()));
    }

    fn remove(&mut self, name: &ValueName) {
        if let Some((ends, _)) = self.by_name.remove(name) {
            self.ends.remove(&(ends, name.clone()));
        }
    }

    fn remove_ended(&mut self, now: Instant) {
        while self.ends.first().is_some_and(|(ends, _)| *ends <= now) {
            let Some((_, name)) = self.ends.pop_first() else { break };
            self.by_name.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_lock_gets_no_note() {
        let store = MemoryStore::new();
        store.invalidate(&ValueName { key: "room".into(), version: 0 });
        assert!(store.records.lock().values.notes.is_empty());
    }
}
