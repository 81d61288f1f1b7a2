//! The lock delay: the manager keeps the lease of a body that was cut off a little longer.
//!
//! Dropping a future does not recall a write that it has sent. If the lock were released at once,
//! the next holder could read before that write arrives, and one of the two updates would be lost.
//! Chubby and Consul delay a lock for the same reason.
//!
//! The protocol knows nothing of this. A task on the driver takes the guard's place and drops it
//! later, so the lease is renewed and released like any other.

use std::sync::Arc;

use super::UnfencedGuard;
use crate::{
    types::lease::{Lease, drift},
    util::clock::Instant,
};

impl UnfencedGuard {
    /// Starts the delay that a body has requested. Returns false if the lock is to be released now.
    #[inline]
    pub(super) fn delay_release(&self, now: Instant) -> bool {
        match self.lease().body.requested_delay() {
            Some(end) => self.delay_until(end, now),
            None => false,
        }
    }

    #[cold]
    fn delay_until(&self, end: Instant, now: Instant) -> bool {
        let lease = self.lease();
        // The server keeps the lock for long enough, and even if the process exits meanwhile.
        if lease.kept_until(now).is_some_and(|kept_until| kept_until >= end) {
            return false;
        }

        let end = end.min(last_release(lease));
        if end <= now || !lease.is_valid(now) || self.check_process().is_err() {
            return false;
        }

        // A drain waits for the delay, but does not report it as a running section.
        let delay = self.manager.delays.enter(&lease.key);
        self.manager.sections.end(lease);
        lease.body.begin_delay();

        let successor = self.successor();
        let driver = Arc::clone(&self.manager.driver);
        self.manager.driver.spawn(async move {
            driver.sleep_until(end).await;
            drop(successor);
            drop(delay);
        });
        true
    }
}

/// The last time at which a lease can be released before `max_hold` or `renew = false` ends it.
/// After that, the release would count as a loss.
fn last_release(lease: &Lease) -> Instant {
    let margin = drift(lease.settings.expire);
    let deadline =
        if lease.settings.renew { lease.hold_limit() - margin } else { lease.deadline() };

    deadline - margin
}
