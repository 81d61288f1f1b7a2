//! Frees a lock that was to be kept for a ticket, when no caller has received that ticket.

use std::sync::Arc;

use super::KeyQueues;
use crate::{
    driver::Running,
    protocol::messages::{ReleaseOutcome, ReleaseRequest},
    store::Release,
    types::{error::BackendError, key::LockKey, kind::Lane, lease::Lease},
    util::clock::Instant,
};

impl KeyQueues {
    /// `until` is the ticket's expiry. The request that keeps the lock may be executed before this
    /// one, later, or never.
    pub(crate) fn take_back_ticket(self: &Arc<Self>, lease: &Lease, until: Instant) {
        let request = ReleaseRequest::new(
            lease.owner.clone(),
            lease.settings.expire,
            lease.expires_by().max(until),
        );

        self.store.release(&[Arc::new(TakeBack {
            queues: Arc::clone(self),
            key: lease.key.clone(),
            request: ReleaseRequest { unkeeps: Some(until), ..request },
            _running: self.driver.running(),
        })]);
    }
}

struct TakeBack {
    queues: Arc<KeyQueues>,
    key: LockKey,
    request: ReleaseRequest,
    /// A shutdown waits for this request.
    _running: Running,
}

impl Release for TakeBack {
    fn key(&self) -> &LockKey {
        &self.key
    }

    fn request(&self) -> &ReleaseRequest {
        &self.request
    }

    fn failed(&self, _: &BackendError) {}

    /// The manager's own waiters are on no waiting list, so no grant reaches them.
    fn complete(&self, _: Option<ReleaseOutcome>) {
        if let Some(entry) = self.queues.keys.get(&self.key, Lane::Exclusive) {
            self.queues.apply(&entry, |machine| {
                machine.on_released(&self.request.token);
                machine.end_pause();
            });
        }
    }
}
