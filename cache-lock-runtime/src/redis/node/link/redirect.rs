//! Requests that a node of a cluster refuses because their slot is elsewhere, or is migrating.
//!
//! A redirect comes before execution, so the request goes on under the same token. An acquisition never follows `ASK`: the
//! slot's other records may still be on the old node. No `ASK` is remembered, since it holds for one key only.

use std::{borrow::Cow, sync::Arc};

use super::{
    Link,
    pipeline::Finished,
    queue::Queued,
    request::{Detour, Request},
};
use crate::{
    redis::{
        node::{address::Address, failure::Failure},
        wire::cluster::{Announced, Redirect, slot_of},
    },
    types::error::{BackendError, BackendErrorKind},
};

/// Knows the nodes of a cluster.
pub(crate) trait Router: Send + Sync {
    /// `None` if the server is no cluster.
    fn owner(&self, key: &str) -> Option<Arc<Link>>;

    /// The link to a node that `from` has named. With a slot, that node owns it from now on.
    fn redirect(
        self: Arc<Self>,
        from: &Address,
        to: Announced,
        slot: Option<usize>,
    ) -> Option<Arc<Link>>;

    /// A node of a cluster has accepted a connection.
    fn connected(self: Arc<Self>);

    /// A request to this server has failed in a way that a failover may follow.
    fn suspect(self: Arc<Self>, server: &Address);
}

impl Link {
    /// The link that is in charge of a key now.
    pub(super) fn route(self: &Arc<Self>, key: &str) -> Cow<'_, Arc<Self>> {
        let owner = self.router().and_then(|router| router.owner(key));
        owner.map_or(Cow::Borrowed(self), Cow::Owned)
    }

    pub(super) fn router(&self) -> Option<Arc<dyn Router>> {
        self.router.as_ref()?.upgrade()
    }

    /// Sends a failed request on, or returns it if it has to complete.
    pub(super) fn follow_redirect(self: &Arc<Self>, mut finished: Finished) -> Option<Finished> {
        let Some(router) = finished.exchange.reply.as_ref().err().and_then(|_| self.router())
        else {
            return Some(finished);
        };
        let (here, is_acquisition) =
            (&self.server.endpoint.address, finished.request.is_acquisition());
        let Some((redirect, before)) = finished.redirect.take().map(|boxed| *boxed) else {
            if let Err(Failure::NotSent(_) | Failure::Closed(_) | Failure::Overdue(_)) =
                finished.exchange.reply
            {
                router.suspect(here);
            }
            return Some(finished);
        };
        let mut detour = Detour { hops: before.hops + 1, ..before };
        let target = match redirect {
            Redirect::Down => {
                router.suspect(here);
                None
            }
            Redirect::Moved { slot, to } => {
                detour.is_asking = false;
                router.redirect(here, to, Some(slot))
            }
            Redirect::Ask { .. } | Redirect::TryAgain if is_acquisition => {
                self.explain_migration(&mut finished);
                None
            }
            // Redis 6.2 replies so even if only the waiting list is missing, so the lock may still be here.
            Redirect::Ask { .. } if !before.is_migrating && names_lists(&finished.request) => {
                detour.is_migrating = true;
                Some(Arc::clone(self))
            }
            Redirect::Ask { to } => {
                (detour.is_asking, detour.is_migrating) = (true, true);
                router.redirect(here, to, None)
            }
            Redirect::TryAgain => {
                detour.is_migrating = true;
                self.explain_migration(&mut finished);
                (!before.is_migrating && self.server.capabilities.sharding.is_cluster())
                    .then(|| Arc::clone(self))
            }
        };
        let Some(target) = target.filter(|_| before.hops < Detour::LONGEST) else {
            return Some(finished);
        };
        match finished.request {
            // The locks of a set may be on both nodes.
            Request::ReleaseSet(releases, _) if detour.is_migrating => {
                self.release_singly(releases)
            }
            request => {
                if let Request::Call(call) = &request {
                    *call.asked.lock() = detour.is_asking.then(|| Arc::clone(&target));
                }
                request.requeue();
                target.submit_queued(Queued::redirected(request, detour, &target.server));
            }
        }
        None
    }

    fn explain_migration(&self, finished: &mut Finished) {
        let key = match &finished.request {
            Request::Call(pending) => pending.call.first_key(),
            request => request.acquisitions().first().map(|first| first.request().key.as_str()),
        };
        if let Some(slot) =
            key.filter(|_| self.server.capabilities.sharding.is_cluster()).map(slot_of)
        {
            let message = format!(
                "the cluster is migrating slot {slot}, and refuses this request meanwhile; if that lasts, finish the \
                 migration with `redis-cli --cluster fix`"
            );
            finished.exchange.reply =
                Err(Failure::Refused(BackendError::new(BackendErrorKind::Unavailable, message)));
        }
    }
}

fn names_lists(request: &Request) -> bool {
    match request {
        Request::Call(pending) => pending.call.names_lists(),
        request => matches!(request, Request::Release(_) | Request::ReleaseSet(..)),
    }
}
