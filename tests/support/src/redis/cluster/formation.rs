//! Connects the nodes of a new cluster, and assigns its replicas.
//!
//! A cluster serves requests before all its nodes know each other. If a test starts a failover at
//! that time, a node may miss it, or the old primary may take it for a migration of its slots.

use std::iter;

use super::{Cluster, query};
use crate::{RedisServer, wait::wait_until};

const NODE_TIMEOUT: &str = "cluster-node-timeout";
const DEFAULT_NODE_TIMEOUT_MS: u64 = 15_000;

impl Cluster {
    /// Makes all nodes after the first `primaries` replicas, and waits until each node knows that.
    pub(super) fn form(&self, primaries: usize) {
        // Valkey may drop a link while nodes meet. With a long timeout, it is slow to reconnect.
        let timeouts: Vec<_> = self.nodes.iter().map(node_timeout).collect();
        for (node, &timeout) in iter::zip(&self.nodes, &timeouts) {
            set_node_timeout(node, timeout.min(DEFAULT_NODE_TIMEOUT_MS));
        }

        for id in &self.ids {
            self.wait_until_listed(id, " connected");
        }

        let replicas = primaries..self.nodes.len();
        for replica in replicas.clone() {
            self.replicate(replica, replica % primaries);
        }
        for replica in replicas {
            let role = format!("slave {}", self.ids[replica % primaries]);
            self.wait_until_listed(&self.ids[replica], &role);
        }

        for (node, timeout) in iter::zip(&self.nodes, timeouts) {
            set_node_timeout(node, timeout);
        }
    }

    /// Waits until each node's line for the node `id` contains `text`.
    fn wait_until_listed(&self, id: &str, text: &str) {
        for node in &self.nodes {
            wait_until(&format!("node {} lists {id} with {text:?}", node.port), || {
                let known = query(node, &["CLUSTER", "NODES"]);
                known.lines().any(|line| line.starts_with(id) && line.contains(text))
            });
        }
    }
}

fn node_timeout(node: &RedisServer) -> u64 {
    let name_and_value = node.cli(&["CONFIG", "GET", NODE_TIMEOUT]);
    let value = name_and_value.lines().last().expect("the setting exists");
    value.parse().expect("it is a number")
}

fn set_node_timeout(node: &RedisServer, milliseconds: u64) {
    node.cli(&["CONFIG", "SET", NODE_TIMEOUT, &milliseconds.to_string()]);
}
