//! A lock that was adopted with a ticket. Its tenure is beside the phases: the waiters of this manager wait for it as for
//! that of another process.

use std::sync::Arc;

use super::Machine;
use crate::{
    protocol::{cohort::Cohort, messages::ReleaseRequest, tenure::Tenure},
    types::{fence::Numbers, lease::Lease, owner::OwnerToken, waiter::Waiter},
    util::clock::Instant,
};

impl Machine<'_> {
    /// Returns the lease of the adopter. An earlier tenure may still be there, and is lost.
    pub(crate) fn adopt(
        &mut self,
        adopter: &Arc<Waiter>,
        token: OwnerToken,
        numbers: Numbers,
        sent_at: Instant,
    ) -> Arc<Lease> {
        let cohort = Cohort::new(sent_at, false, Instant::FAR);
        let tenure = Tenure::new(token, adopter.settings.expire, numbers, cohort);
        self.queue.adopted.insert(Box::new(tenure)).lend(adopter, sent_at, self.env)
    }

    /// The request that ends an adopted lease; `None` if the lease is none. `in_time`: it had not ended before.
    pub(crate) fn end_adopted(
        &mut self,
        lease: &Arc<Lease>,
        in_time: bool,
    ) -> Option<ReleaseRequest> {
        if !self.queue.adopted.as_mut()?.take_back(lease) {
            return None;
        }
        // It may go on in another process.
        let keeps = lease.kept_until(self.env.now).filter(|_| in_time);
        let lasts = lease.lasts().max(keeps.unwrap_or(self.env.now));
        let request = ReleaseRequest::new(lease.owner.clone(), lease.settings.expire, lasts);
        Some(ReleaseRequest { keeps, ..request })
    }
}
