//! What the links of a cluster report, and what they need to know.

use std::{iter, sync::Arc, time::Duration};

use futures_util::future::join;

use super::Nodes;
use crate::{
    redis::{
        node::{
            address::Address,
            link::{Link, Router},
            server::Session,
        },
        route::discovery::{self, NoTopology},
        wire::cluster::Announced,
    },
    store::{BoxFuture, Response},
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

/// A link that reconnects relies on a URL check that began within this time. If it is longer, the
/// link may return to a cluster that the URL has left. If it is shorter, more reconnects wait for a
/// check.
const RECENT: Duration = Duration::from_secs(1);

/// How long a link that reconnects waits for a new URL check. With more, a silent seed delays its
/// callers for longer. With less, the link is more often admitted without the result.
const URL_CHECK_WAIT: Duration = Duration::from_millis(250);

impl Nodes {
    /// Makes a reconnecting link wait for a recent check of the URL, just as a single server's link
    /// would resolve its name again.
    async fn recheck_url(self: &Arc<Self>, link: &Link) {
        let now = Instant::now();
        let checked_at = self.refresh.lock().url_checked_at;
        if checked_at.is_none_or(|checked| checked + RECENT < now) {
            self.check_url();
        }

        let wait = URL_CHECK_WAIT.min(link.server.settings.attempt / 4);
        self.wait_for(&self.url_check, now + wait, || false).await;
    }

    /// Fails unless a connection leads to a node of our cluster.
    async fn check_node(
        self: &Arc<Self>,
        link: &Link,
        session: &mut Session,
    ) -> Result<(), BackendError> {
        let server = &*self.first.server;
        let mode = link.server.capabilities.sharding.reported_mode();

        let is_denied = self.refresh.lock().is_denied();
        let ours = if is_denied {
            None
        } else {
            self.topology(Instant::now() + server.settings.connect_timeout).await.ok()
        };

        let reason = match (ours, discovery::load(server, session, mode).await) {
            (Some(ours), Ok(theirs)) if !ours.is_same_cluster(&theirs) => {
                "belongs to another cluster"
            }
            (_, Err(NoTopology::Standalone))
                if self.refresh.lock().topology.is_none() && !self.seeds.is_empty() =>
            {
                return Err(NoTopology::Standalone.into_error());
            }
            (_, Err(NoTopology::Standalone)) => "is no longer a node of a cluster",
            (_, Err(failure)) if failure.is_denied() => {
                self.warn_of_denial(&failure.into_error());
                return Ok(());
            }
            (_, loaded) => return loaded.map(drop).map_err(NoTopology::into_error),
        };

        self.check_url();
        let message = format!("the server at this address {reason}");
        Err(BackendError::new(BackendErrorKind::Unreachable, message))
    }
}

impl Router for Nodes {
    fn owner(&self, key: &str) -> Arc<Link> {
        self.link(key).into_owned()
    }

    fn is_cluster(&self) -> bool {
        self.is_cluster()
    }

    fn redirect(
        self: Arc<Self>,
        from: &Address,
        to: Announced,
        slot: Option<usize>,
    ) -> Option<Arc<Link>> {
        let address = self.first.server.endpoint.address.node(from, to)?;
        let new_link = |address, role| self.new_link(address, Some(role));

        let mut map = self.map.lock();
        let changes_owner = |slot: &usize| {
            map.owner(*slot).is_none_or(|owner| owner.server.endpoint.address != address)
        };
        let Some(slot) = slot.filter(changes_owner) else {
            return Some(map.assign(address, iter::empty(), &new_link));
        };

        let (link, retired) = map.change(|map| map.assign(address, iter::once(slot), &new_link));
        drop(map);

        retired.report();
        self.reload();
        Some(link)
    }

    fn admit<'a>(
        self: Arc<Self>,
        link: &'a Link,
        session: &'a mut Session,
        is_reconnect: bool,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            if self.seeds.is_empty() && std::ptr::eq(link, &*self.first) {
                // A URL with a single address defines the deployment, so the server at that address
                // is always admitted. If it is in another cluster, the URL check follows it there.
                if self.is_cluster() || link.server.capabilities.sharding.is_cluster() {
                    self.check_url();
                }
                return Ok(());
            }

            let is_denied = self.refresh.lock().is_denied();
            let recheck = async {
                if is_reconnect && !is_denied {
                    self.recheck_url(link).await;
                }
            };

            // If the manager follows its URL meanwhile, the link is retired.
            join(self.check_node(link, session), recheck).await.0
        })
    }

    fn note_slow(self: Arc<Self>) {
        self.reload();
    }

    fn closed(self: Arc<Self>) {
        self.check_url();
    }

    fn suspect(self: Arc<Self>, server: &Address) {
        if self.is_cluster() {
            // A silent node fails a request only once in each attempt, so polling would have gaps
            // with less than that. With more than two, it only goes on for longer after the
            // recovery.
            let until = Instant::now() + self.first.server.settings.attempt * 2;
            self.refresh.lock().suspect = Some((server.clone(), until));
            self.reload();
        }
    }

    fn reloaded<'a>(
        self: Arc<Self>,
        link: &'a Link,
        key: &'a str,
        give_up: Instant,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.refresh.lock().is_denied() {
                // The URL's server redirects the request instead.
                let retired = self.map.lock().remove(&link.server.endpoint.address);
                return retired.wake_retries();
            }

            let has_moved = || !std::ptr::eq(&**self.link(key), link);
            self.wait_for(&self.map_load, give_up, has_moved).await;

            // A URL check follows a load in which no node of our cluster has replied.
            self.wait_for(&self.url_check, give_up, has_moved).await;
        })
    }
}
