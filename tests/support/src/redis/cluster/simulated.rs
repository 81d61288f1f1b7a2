//! Starts a cluster in a simulation, where no time passes while the nodes get ready.

use std::fmt::Write as _;
use std::time::Duration;

use super::{Cluster, SLOTS, start_node};
use crate::redis::{RedisBuilder, RedisServer};
use crate::simulation;
use crate::wait::wait_until;

/// A new node refuses requests for 2 s after it has first checked the cluster's state.
const START: Duration = Duration::from_secs(3);

impl Cluster {
    pub(super) fn launch_simulated(primaries: usize, node: impl Fn() -> RedisBuilder) -> Self {
        let ids = (0..primaries).map(|_| format!("{:040x}", fastrand::u128(..))).collect();
        let mut cluster = Self { nodes: Vec::new(), ids };

        for _ in 0..primaries {
            // Nodes gossip in real time, so on the simulated clock each would seem to have failed.
            let node = node().config("cluster-node-timeout", "2000000000");
            cluster.nodes.push(start_node(node.nodes(cluster.table_of_next_node())));
        }

        let knows_all = |node: &RedisServer| !node.cli(&["CLUSTER", "NODES"]).contains(":0@0");
        wait_until("the nodes have met", || cluster.nodes.iter().all(knows_all));

        cluster.check_state();
        simulation::move_server_clocks(START);
        cluster.check_state();
        cluster
    }

    /// The `nodes.conf` of the next node. It learns the address of a later node from that node's
    /// first ping.
    fn table_of_next_node(&self) -> String {
        let share = SLOTS.div_ceil(self.ids.len());
        let mut table = String::new();

        for (index, id) in self.ids.iter().enumerate() {
            let address_and_flags = match self.nodes.get(index).map(RedisServer::port) {
                Some(port) => format!("127.0.0.1:{port}@{} master", port + 10_000),
                None if index == self.nodes.len() => "127.0.0.1:0@0 myself,master".to_owned(),
                None => "127.0.0.1:0@0 master".to_owned(),
            };
            let epoch = index + 1;
            let first = index * share;
            let last = (first + share).min(SLOTS) - 1;

            let _ =
                writeln!(table, "{id} {address_and_flags} - 0 0 {epoch} connected {first}-{last}");
        }
        table
    }

    /// The command changes nothing, but makes a node check its state without waiting for a timer.
    fn check_state(&self) {
        for node in &self.nodes {
            node.cli(&["CLUSTER", "SETSLOT", "0", "STABLE"]);
        }
    }
}
