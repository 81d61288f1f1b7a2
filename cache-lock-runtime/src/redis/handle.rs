//! One server, for the `cache-lock` command.

use std::{fmt, sync::Arc};

use redis::{Cmd, Value};

use super::{
    node::link::{Link, Priority},
    route::nodes::Nodes,
    wire::call::Call,
};
use crate::{types::error::BackendError, util::clock::Instant};

/// The only server, a node of a cluster, or a server of a quorum.
pub struct ServerHandle {
    pub(super) link: Arc<Link>,
    /// `None` in a quorum.
    pub(super) nodes: Option<Arc<Nodes>>,
    /// The cluster lists it as a replica.
    pub is_replica: bool,
}

impl ServerHandle {
    /// Its address, without a password.
    #[must_use]
    pub fn name(&self) -> &str {
        self.link.server.name()
    }

    /// Whether it is a node of a cluster.
    #[must_use]
    pub fn is_node(&self) -> bool {
        self.nodes.as_ref().is_some_and(|nodes| nodes.is_cluster())
    }

    /// Whether one script may name the records of unrelated locks.
    #[must_use]
    pub fn takes_batches(&self) -> bool {
        self.link.server.capabilities.sharding.leases_per_script() > 1
    }

    /// Whether the requests for this key go to it.
    #[must_use]
    pub fn has(&self, key: &str) -> bool {
        // The URL may lead to a replica, which redirects all requests to the only primary.
        let Some(nodes) = self.nodes.as_ref().filter(|nodes| !nodes.is_direct()) else {
            return !self.is_replica;
        };

        nodes.link(key).server.endpoint.address == self.link.server.endpoint.address
    }

    /// Sends any command. It may be executed twice, and follows redirects.
    ///
    /// # Errors
    /// The server's error, or why there is no reply.
    pub async fn command(&self, command: Cmd) -> Result<Value, BackendError> {
        let give_up = Instant::now() + self.link.server.settings.attempt;
        Ok(self.link.call(Call::plain(command), Priority::Acquisition, give_up).await?.value)
    }
}

impl fmt::Debug for ServerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerHandle").field("name", &self.name()).finish_non_exhaustive()
    }
}
