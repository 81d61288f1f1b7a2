//! Starts a cluster in a simulation, where no time passes while the nodes get ready.

use std::fmt::Write as _;
use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::sleep;

use super::{Cluster, SLOTS, start_node};
use crate::redis::{Data, RedisBuilder, RedisServer};
use crate::simulation;
use crate::wait::wait_until;

/// A new node refuses requests for 2 s after it has first checked the cluster's state.
const REFUSAL: Duration = Duration::from_secs(2);
const MARGIN: Duration = Duration::from_millis(5);
const START: Duration = Duration::from_secs(3);

impl Cluster {
    pub(super) fn launch_simulated(primaries: usize, node: impl Fn() -> RedisBuilder) -> Self {
        let mut cluster = Self::without_nodes(primaries);
        for _ in 0..primaries {
            let ports: Vec<_> = cluster.nodes.iter().map(RedisServer::port).collect();
            cluster.add_simulated(node(), &ports);
        }

        let knows_all = |node: &RedisServer| !node.cli(&["CLUSTER", "NODES"]).contains(":0@0");
        wait_until("the nodes have met", || cluster.nodes.iter().all(knows_all));

        cluster.skip_start();
        cluster
    }

    /// Starts the nodes of a simulated cluster that do not know each other's addresses. Nothing
    /// then passes between them in real time, but their slot maps are of no use to a client.
    #[must_use]
    pub fn nodes_without_bus(primaries: usize) -> Vec<RedisServer> {
        let mut cluster = Self::without_nodes(primaries);
        for _ in 0..primaries {
            cluster.add_simulated(RedisServer::builder(), &[]);
        }

        cluster.skip_start();
        cluster.nodes
    }

    /// The slots with which a simulated primary starts.
    #[must_use]
    pub fn slots_of(primary: usize, primaries: usize) -> RangeInclusive<usize> {
        let share = SLOTS.div_ceil(primaries);
        primary * share..=((primary + 1) * share).min(SLOTS) - 1
    }

    fn without_nodes(primaries: usize) -> Self {
        let ids = (0..primaries).map(|_| format!("{:040x}", fastrand::u128(..))).collect();
        Self { nodes: Vec::new(), ids }
    }

    fn add_simulated(&mut self, node: RedisBuilder, known_ports: &[u16]) {
        // Nodes gossip in real time, so on the simulated clock each would seem to have failed.
        let node = node.config("cluster-node-timeout", "2000000000");
        self.nodes.push(start_node(node.nodes(self.table_of_next_node(known_ports))));
    }

    /// The `nodes.conf` of the next node. It learns the address of a later node from that node's
    /// first ping.
    fn table_of_next_node(&self, known_ports: &[u16]) -> String {
        let mut table = String::new();

        for (index, id) in self.ids.iter().enumerate() {
            let address_and_flags = match known_ports.get(index) {
                Some(port) => format!("127.0.0.1:{port}@{} master", port + 10_000),
                None if index == self.nodes.len() => "127.0.0.1:0@0 myself,master".to_owned(),
                None => "127.0.0.1:0@0 master".to_owned(),
            };
            let epoch = index + 1;
            let (first, last) = Self::slots_of(index, self.ids.len()).into_inner();

            let _ =
                writeln!(table, "{id} {address_and_flags} - 0 0 {epoch} connected {first}-{last}");
        }
        table
    }

    fn skip_start(&self) {
        self.nodes.iter().for_each(RedisServer::check_cluster_state);
        simulation::move_server_clocks(START);
        self.nodes.iter().for_each(RedisServer::check_cluster_state);
    }
}

impl RedisServer {
    /// Restarts a node of a simulated cluster, and returns once it has stopped refusing requests.
    pub async fn restart_node(&self, data: Data) {
        // Removing the data directory would also remove the node's identity.
        if data == Data::Lose {
            self.cli(&["FLUSHALL"]);
        }
        self.restart(Data::Keep);
        self.check_cluster_state();

        // A timer in real time may end the refusal too, so no request may arrive around its end.
        sleep(REFUSAL - MARGIN).await;
        self.stop();
        sleep(2 * MARGIN).await;
        self.check_cluster_state();
        self.cont();
    }

    /// The command changes nothing, but makes a node check its state without waiting for a timer.
    fn check_cluster_state(&self) {
        self.cli(&["CLUSTER", "SETSLOT", "0", "STABLE"]);
    }
}
