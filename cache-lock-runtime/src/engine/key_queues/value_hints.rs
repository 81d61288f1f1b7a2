//! Hints that a single flight's value may have been recorded, for the flights that wait for its lock.
//!
//! There are two: a push that says so, and a response that names another holder than the last one.
//! Neither costs a request, so a long computation causes none.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use crate::{
    types::key::LockKey,
    util::{
        mutex::Mutex,
        signal::{Notification, Signal},
    },
};

/// Only the keys for which a flight waits have an entry.
#[derive(Default)]
pub(crate) struct ValueHints(Arc<Mutex<HashMap<LockKey, Weak<Watch>>>>);

/// The flights of one key share it.
pub(crate) struct Watch {
    all: Arc<Mutex<HashMap<LockKey, Weak<Self>>>>,
    key: LockKey,
    last_holder: Mutex<Option<u64>>,
    hint: Signal,
}

impl ValueHints {
    pub(crate) fn watch(&self, key: &LockKey) -> Arc<Watch> {
        let mut all = self.0.lock();
        if let Some(watch) = all.get(key).and_then(Weak::upgrade) {
            return watch;
        }

        let watch = Arc::new(Watch {
            all: Arc::clone(&self.0),
            key: key.clone(),
            last_holder: Mutex::default(),
            hint: Signal::default(),
        });
        all.insert(key.clone(), Arc::downgrade(&watch));
        watch
    }

    pub(super) fn note_holder(&self, key: &LockKey, holder: u64) {
        let Some(watch) = self.find(key) else { return };

        let last = watch.last_holder.lock().replace(holder);
        if last.is_some_and(|last| last != holder) {
            watch.hint.notify();
        }
    }

    pub(super) fn note_recorded(&self, key: &LockKey) {
        if let Some(watch) = self.find(key) {
            watch.hint.notify();
        }
    }

    fn find(&self, key: &LockKey) -> Option<Arc<Watch>> {
        self.0.lock().get(key)?.upgrade()
    }
}

impl Watch {
    /// Completes at the first hint after this call.
    pub(crate) fn next_hint(&self) -> Notification<'_> {
        self.hint.notified()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // Another flight may have put a new watch in its place.
        let mut all = self.all.lock();
        if all.get(&self.key).is_some_and(|watch| watch.strong_count() == 0) {
            all.remove(&self.key);
        }
    }
}
