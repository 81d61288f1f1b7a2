//! Requests that a node of a cluster does not execute, because their slot is elsewhere or
//! migrating, or the node is down.
//!
//! Such a request goes on under the same token. A link reaches the slot map through the `Router`
//! trait, so retries and take-backs also find the current owner.
//!
//! - After `MOVED`, the request goes to the named node.
//! - After `ASK`, it goes to the named node behind `ASKING`, and with the text of its script. No
//!   `ASK` is remembered, since it holds for one key only. A request that names waiting lists, such
//!   as a release, is first repeated as after `TRYAGAIN`.
//! - After `TRYAGAIN`, it is sent once more to the same node. It then names the lock in place of
//!   its waiting list.
//! - After `CLUSTERDOWN`, or without a connection, it waits for one load of the slot map, for up to
//!   half of its timeout. It goes to the new owner if there is one.
//!
//! An acquisition is refused after `ASK` and `TRYAGAIN`, since the lock's other records may be on
//! either node.

use std::{borrow::Cow, sync::Arc};

use super::{
    Link,
    pipeline::Finished,
    queue::Queued,
    request::{Detour, ReleaseForm, Request},
};
use crate::{
    redis::{
        node::{address::Address, failure::Failure, server::Session},
        wire::cluster::{Announced, Redirect, slot_of},
    },
    store::{BoxFuture, Response},
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

/// Knows the nodes of a cluster.
pub(crate) trait Router: Send + Sync {
    fn is_cluster(&self) -> bool;

    /// The link that is in charge of a key.
    fn owner(&self, key: &str) -> Arc<Link>;

    /// The link to a node that `from` has named. With a slot, that node owns it from now on.
    fn redirect(
        self: Arc<Self>,
        from: &Address,
        to: Announced,
        slot: Option<usize>,
    ) -> Option<Arc<Link>>;

    /// Fails if a link's new connection must not carry locks, since its address now leads to
    /// another server.
    fn admit<'a>(
        self: Arc<Self>,
        link: &'a Link,
        session: &'a mut Session,
        is_reconnect: bool,
    ) -> Response<'a, ()>;

    /// A connection attempt to a node, or the first request after a pause, is taking long.
    fn note_slow(self: Arc<Self>);

    /// The connection to a node has closed.
    fn closed(self: Arc<Self>);

    /// This server fails in a way that a failover may follow.
    fn suspect(self: Arc<Self>, server: &Address);

    /// Waits for the load that [`suspect`](Self::suspect) has requested, or until `link` is no
    /// longer in charge of `key`.
    fn reloaded<'a>(
        self: Arc<Self>,
        link: &'a Link,
        key: &'a str,
        give_up: Instant,
    ) -> BoxFuture<'a, ()>;
}

impl Link {
    /// The link that is in charge of a key now.
    pub(super) fn route(self: &Arc<Self>, key: &str) -> Cow<'_, Arc<Self>> {
        self.router().map_or(Cow::Borrowed(self), |router| Cow::Owned(router.owner(key)))
    }

    pub(super) fn router(&self) -> Option<Arc<dyn Router>> {
        self.router.as_ref()?.upgrade()
    }

    /// The router, if the server is a node of a cluster.
    pub(super) fn cluster(&self) -> Option<Arc<dyn Router>> {
        self.router().filter(|router| router.is_cluster())
    }

    /// Adds this server's name to an error, if it is a node of a cluster.
    pub(crate) fn locate(&self, error: BackendError) -> BackendError {
        let is_cluster = self.cluster().is_some();
        if is_cluster { error.at_node(&self.server.endpoint.address.name()) } else { error }
    }

    /// Redirects a failed request, or returns it if it has to complete.
    pub(super) fn follow_redirect(self: &Arc<Self>, mut finished: Finished) -> Option<Finished> {
        if finished.exchange.reply.is_ok() {
            return Some(finished);
        }
        let Some(router) = self.router() else { return Some(finished) };

        let here = &self.server.endpoint.address;
        let before = finished.detour;
        let is_acquisition = finished.request.is_acquisition();
        let Some(redirect) = finished.redirect.take().map(|boxed| *boxed) else {
            return match finished.exchange.reply {
                Err(Failure::NotSent(_)) => self.reroute(router, finished),
                Err(Failure::Closed(_) | Failure::Overdue(_)) => {
                    router.suspect(here);
                    Some(finished)
                }
                _ => Some(finished),
            };
        };

        let mut detour = Detour { hops: before.hops + 1, ..before };
        let target = match redirect {
            Redirect::Down if matches!(finished.exchange.reply, Err(Failure::Refused(_))) => {
                return self.reroute(router, finished);
            }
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
            // Redis 6.2 replies `ASK` even if only the waiting list is missing, so the lock may
            // still be here.
            Redirect::Ask { .. } if !before.is_migrating && names_lists(&finished.request) => {
                detour.is_migrating = true;
                Some(Arc::clone(self))
            }
            Redirect::Ask { to } => {
                detour.is_asking = true;
                detour.is_migrating = true;
                router.redirect(here, to, None)
            }
            Redirect::TryAgain => {
                detour.is_migrating = true;
                self.explain_migration(&mut finished);

                let retries_here =
                    !before.is_migrating && self.server.capabilities.sharding.is_cluster();
                retries_here.then(|| Arc::clone(self))
            }
        };
        let Some(target) = target.filter(|_| before.hops < Detour::MAX_REDIRECTS) else {
            return Some(finished);
        };

        match finished.request {
            // The locks of a set may be on both nodes.
            Request::Release(releases, ReleaseForm::Short | ReleaseForm::Full)
                if detour.is_migrating =>
            {
                self.release_singly(releases, ReleaseForm::Single)
            }
            request => {
                if let Request::Call(call) = &request {
                    *call.ask_target.lock() = detour.is_asking.then(|| Arc::clone(&target));
                }
                request.requeue();
                target.submit_queued(Queued::redirected(request, detour, &target.server));
            }
        }

        None
    }

    /// Sends a request that was not executed to the present owner of its slot. If that is still
    /// this node, the request waits for a new slot map, once and for half of its timeout at most.
    fn reroute(self: &Arc<Self>, router: Arc<dyn Router>, finished: Finished) -> Option<Finished> {
        let here = &self.server.endpoint.address;
        let before = finished.detour;
        let Some(key) =
            finished.request.routing_key().filter(|_| before.hops < Detour::MAX_REDIRECTS)
        else {
            router.suspect(here);
            return Some(finished);
        };

        let owner = router.owner(key);
        if !Arc::ptr_eq(&owner, self) && !before.is_asking {
            let detour = Detour { hops: before.hops + 1, ..before };
            finished.request.requeue();
            owner.submit_queued(Queued::redirected(finished.request, detour, &owner.server));
            return None;
        }

        Arc::clone(&router).suspect(here);
        if before.has_waited || before.is_asking || !router.is_cluster() {
            return Some(finished);
        }

        let link = Arc::clone(self);
        let key = key.to_owned();
        // A longer wait would leave the new owner too little time, and a shorter one would miss
        // more loads.
        let give_up = Instant::now() + finished.request.timeout(self.server.settings.attempt) / 2;
        self.driver.spawn(async move {
            Arc::clone(&router).reloaded(&link, &key, give_up).await;

            let finished = Finished { detour: Detour { has_waited: true, ..before }, ..finished };
            if let Some(finished) = link.reroute(router, finished) {
                link.complete(vec![finished]);
            }
        });

        None
    }

    fn explain_migration(&self, finished: &mut Finished) {
        let Some(key) = finished.request.routing_key() else { return };
        if !self.server.capabilities.sharding.is_cluster() {
            return;
        }

        let slot = slot_of(key);
        let message = format!(
            "the cluster is migrating slot {slot}, and refuses this request meanwhile; if that \
             lasts, finish the migration with `redis-cli --cluster fix`"
        );
        let error = BackendError::new(BackendErrorKind::Unavailable, message);
        finished.exchange.reply = Err(Failure::Refused(error));
    }
}

fn names_lists(request: &Request) -> bool {
    match request {
        Request::Call(pending) => pending.call.names_lists(),
        request => matches!(request, Request::Release(..)),
    }
}
