//! A lock that was adopted with a ticket. Its tenure is stored apart from the key's phase, so this
//! manager's waiters treat the adopter like a holder in another process.

use std::sync::Arc;

use super::Machine;
use crate::{
    protocol::{cohort::Cohort, messages::ReleaseRequest, tenure::Tenure},
    types::{fence::TokenRange, lease::Lease, owner::OwnerToken, waiter::Waiter},
    util::clock::Instant,
};

impl Machine<'_> {
    /// Returns the adopter's lease. It replaces any earlier adopted tenure, which must have been
    /// lost.
    pub(crate) fn adopt(
        &mut self,
        adopter: &Arc<Waiter>,
        token: OwnerToken,
        fencing_tokens: TokenRange,
        sent_at: Instant,
    ) -> Arc<Lease> {
        let cohort = Cohort::new(sent_at, false, Instant::FAR);
        let tenure = Tenure::new(token, adopter.settings.expire, fencing_tokens, cohort);

        let tenure = self.queue.adopted.insert(Box::new(tenure));
        tenure.lend(adopter, sent_at, self.env)
    }

    /// Ends an adopted lease and returns its release, or returns `None` if the lease was not
    /// adopted. `in_time`: the lease was still valid.
    pub(crate) fn end_adopted(
        &mut self,
        lease: &Arc<Lease>,
        in_time: bool,
    ) -> Option<ReleaseRequest> {
        if !self.queue.adopted.as_mut()?.remove_lease(lease) {
            return None;
        }

        // The adopter may have written another ticket.
        let keeps = lease.kept_until(self.env.now).filter(|_| in_time);
        let expires_by = lease.expires_by().max(keeps.unwrap_or(self.env.now));
        let request = ReleaseRequest::new(lease.owner.clone(), lease.settings.expire, expires_by);
        Some(ReleaseRequest { keeps, ..request })
    }
}
