//! The running calls of `lead`, so that two for one key are reported.

use std::collections::BTreeMap;

use crate::{
    types::key::LockKey,
    util::{log, mutex::Mutex, warn_once::WarnOnce, warning},
};

#[derive(Default)]
pub(crate) struct Campaigns(Mutex<BTreeMap<LockKey, Candidates>>);

#[derive(Default)]
struct Candidates {
    count: usize,
    warning: WarnOnce,
}

/// Counts as a candidate until it is dropped.
#[must_use]
pub(crate) struct Campaign<'a> {
    campaigns: &'a Campaigns,
    key: &'a LockKey,
}

impl Campaigns {
    pub(crate) fn begin<'a>(&'a self, key: &'a LockKey) -> Campaign<'a> {
        let mut by_key = self.0.lock();
        let candidates = by_key.entry(key.clone()).or_default();
        candidates.count += 1;
        let needs_warning = candidates.count > 1 && candidates.warning.admit();
        drop(by_key);

        if needs_warning {
            log::warn!(
                warning = warning::SUSPICIOUS_INPUT, %key,
                "several calls of `lead` on this manager have the same key, so only one of them runs at \
                 a time; if they do different work, give each its own key"
            );
        }

        Campaign { campaigns: self, key }
    }
}

impl Drop for Campaign<'_> {
    fn drop(&mut self) {
        let mut by_key = self.campaigns.0.lock();
        match by_key.get_mut(self.key) {
            Some(candidates) if candidates.count > 1 => candidates.count -= 1,
            _ => {
                by_key.remove(self.key);
            }
        }
    }
}
