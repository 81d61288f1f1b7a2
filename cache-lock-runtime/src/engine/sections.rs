//! The sections that a drain waits for.
//!
//! A caller counts its section before it checks for a drain, so either the caller is refused or the
//! drain waits for it. A section under a lease only raises the count, since the renewer already
//! knows its key. Any other section also registers its key here.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    types::{key::LockKey, lease::Lease},
    util::{mutex::Mutex, wait_group::WaitGroup},
};

#[derive(Default)]
pub(crate) struct Sections {
    count: WaitGroup,
    /// The number of sections without a lease, by key.
    unleased: Mutex<BTreeMap<LockKey, usize>>,
}

/// Counts as a section until it is dropped.
#[must_use]
pub(crate) struct UnleasedSection {
    sections: Arc<Sections>,
    key: LockKey,
}

impl Sections {
    pub(crate) fn begin(&self, lease: &Lease) {
        self.count.begin();
        lease.begin_section();
    }

    /// Ends the section of a lease, if it still has one.
    pub(crate) fn end(&self, lease: &Lease) {
        if lease.end_section() {
            self.count.end();
        }
    }

    /// Counts work that has no lease.
    pub(crate) fn enter(self: &Arc<Self>, key: &LockKey) -> UnleasedSection {
        *self.unleased.lock().entry(key.clone()).or_default() += 1;
        self.count.begin();

        UnleasedSection { sections: Arc::clone(self), key: key.clone() }
    }

    pub(crate) fn unleased_keys(&self) -> Vec<LockKey> {
        self.unleased.lock().keys().cloned().collect()
    }

    pub(crate) fn running(&self) -> usize {
        self.count.running()
    }

    pub(crate) async fn all_ended(&self) {
        self.count.all_ended().await;
    }
}

impl Drop for UnleasedSection {
    fn drop(&mut self) {
        self.sections.count.end();

        let mut unleased = self.sections.unleased.lock();
        match unleased.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                unleased.remove(&self.key);
            }
        }
    }
}
