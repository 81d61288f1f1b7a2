//! A lock that was adopted with a ticket. Its tenure is stored apart from the key's phase, so this
//! manager's waiters treat the adopter like a holder in another process.

use std::sync::Arc;

use super::Machine;
use crate::{
    protocol::{cohort::Cohort, messages::ReleaseRequest, tenure::Tenure},
    types::{ending::Disposal, fence::TokenRange, lease::Lease, owner::OwnerToken, waiter::Waiter},
    util::clock::Instant,
};

impl Machine<'_> {
    /// Returns the adopter's lease.
    pub(crate) fn adopt(
        &mut self,
        adopter: &Arc<Waiter>,
        token: OwnerToken,
        fencing_tokens: TokenRange,
        sent_at: Instant,
    ) -> Arc<Lease> {
        let cohort = Cohort::new(sent_at, false, Instant::FAR);
        let mut tenure = Tenure::new(token, adopter.settings.expire, fencing_tokens, cohort);

        let lease = tenure.issue_lease(adopter, sent_at, self.env);
        self.queue.adopted.push(tenure);
        lease
    }

    /// Ends an adopted lease and returns its release, or returns `None` if the lease was not
    /// adopted. `in_time`: the lease was still valid.
    pub(crate) fn end_adopted(
        &mut self,
        lease: &Arc<Lease>,
        in_time: bool,
        disposal: Disposal,
    ) -> Option<ReleaseRequest> {
        let tenure = self.queue.adopted.iter_mut().find(|tenure| tenure.token == lease.owner)?;
        if !tenure.remove_lease(lease) {
            return None;
        }

        // The adopter may have written another ticket, which a plain release would void.
        let keeps = disposal.kept_until().filter(|_| in_time);
        let expires_by = lease.expires_by().max(keeps.unwrap_or(self.env.now));
        let request = ReleaseRequest::new(lease.owner.clone(), lease.settings.expire, expires_by);
        Some(ReleaseRequest { keeps, ..request })
    }
}
