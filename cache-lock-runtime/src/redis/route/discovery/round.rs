//! One round of requests for the slot map, which includes more nodes when the caller needs them.
//!
//! A silent node can keep a round open for all of `connect_timeout`, and no other round starts
//! meanwhile. So the caller can retry nodes that have failed, which may be back much sooner.
//! A retry never prolongs the round.

use std::{time::Duration, vec};

use futures_util::{
    future::select,
    stream::{FuturesUnordered, StreamExt as _},
};
use tokio::time::sleep;

use super::{NoTopology, load};
use crate::{
    redis::{
        node::{
            address::Address,
            server::{Server, Session},
        },
        route::topology::Topology,
    },
    store::BoxFuture,
};

/// The pause before a node that has failed is queried again. With more, a node that is back is
/// found later. With less, a failing node gets more connections.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// As many nodes as can vote. Fewer might not make a majority, and more would only add connection
/// attempts in a large cluster.
const MAX_RETRIED_NODES: usize = 3;

type Report = Result<(Session, Topology), NoTopology>;
type Requests<'a> = FuturesUnordered<BoxFuture<'a, (Address, Report)>>;

pub(super) struct Round<'a> {
    server: &'a Server,
    untried: vec::IntoIter<(Address, Option<Session>)>,
    first_attempts: Requests<'a>,
    retries: Requests<'a>,
}

impl<'a> Round<'a> {
    /// Queries the first `at_once` nodes. A node without a session gets a new connection.
    pub(super) fn start(
        server: &'a Server,
        nodes: Vec<(Address, Option<Session>)>,
        at_once: usize,
    ) -> Self {
        let mut round = Self {
            server,
            untried: nodes.into_iter(),
            first_attempts: Requests::new(),
            retries: Requests::new(),
        };

        for _ in 0..at_once {
            round.widen();
        }
        round
    }

    /// Queries one more node, if any is left.
    pub(super) fn widen(&mut self) {
        let Some((address, session)) = self.untried.next() else { return };
        let server = self.server;

        self.first_attempts.push(Box::pin(async move {
            let report = match session {
                Some(mut session) => {
                    load(server, &mut session, None).await.map(|topology| (session, topology))
                }
                None => connect_and_load(server, &address).await,
            };
            (address, report)
        }));
    }

    /// How many of the queried nodes have neither replied nor failed.
    pub(super) fn in_flight(&self) -> usize {
        self.first_attempts.len()
    }

    /// Keeps querying a node that has failed, for as long as its errors are transient.
    pub(super) fn retry(&mut self, address: Address, error: &NoTopology) {
        if !error.is_transient() || self.retries.len() == MAX_RETRIED_NODES {
            return;
        }

        let server = self.server;
        self.retries.push(Box::pin(async move {
            loop {
                sleep(RETRY_PAUSE).await;

                let report = connect_and_load(server, &address).await;
                if !report.as_ref().is_err_and(NoTopology::is_transient) {
                    return (address, report);
                }
            }
        }));
    }

    /// Returns the next report, or `None` if no first attempt is in flight. It is cancel safe.
    pub(super) async fn next(&mut self) -> Option<(Address, Report)> {
        if self.retries.is_empty() {
            return self.first_attempts.next().await;
        }

        let earlier = select(self.first_attempts.next(), self.retries.next()).await;
        earlier.factor_first().0
    }
}

async fn connect_and_load(server: &Server, address: &Address) -> Report {
    let node = server.node(address.clone(), None);
    let mut session =
        node.connect_for_one_command().await.map_err(|error| error.at_node(node.name()))?;

    match load(server, &mut session, node.capabilities.sharding.reported_mode()).await {
        Ok(topology) => Ok((session, topology)),
        Err(NoTopology::Failed(error)) => Err(error.at_node(node.name()).into()),
        Err(other) => Err(other),
    }
}
