//! The values of single flights, in memory.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use super::MemoryStore;
use crate::{
    store::values::{StoredValue, ValueName},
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
}

impl MemoryStore {
    pub(crate) fn recorded(&self, name: &ValueName) -> Option<StoredValue> {
        let now = Instant::now();
        let mut records = self.records.lock();
        records.values.remove_ended(now);

        let (ends, text) = records.values.by_name.get(name)?;
        Some(StoredValue { text: text.as_bytes().to_vec(), remaining: *ends - now })
    }

    pub(crate) fn record(
        &self,
        name: &ValueName,
        token: &OwnerToken,
        text: &str,
        lifetime: Duration,
    ) -> bool {
        let now = Instant::now();
        let mut records = self.records.lock();

        let Some(record) = records.by_key.get(&name.key) else { return false };
        let is_held = record.token.as_ref() == Some(token) && now < record.ends;
        if is_held {
            records.values.insert(name, now + lifetime, text.into());
        }
        is_held
    }

    pub(crate) fn delete_value(&self, name: &ValueName) {
        self.records.lock().values.remove(name);
    }

    /// Returns the number of recorded values that have not been removed yet. For this project's
    /// tests.
    #[doc(hidden)]
    #[must_use]
    pub fn results(&self) -> usize {
        self.records.lock().values.by_name.len()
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
