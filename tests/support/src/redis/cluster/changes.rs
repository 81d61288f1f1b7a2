//! Takeovers, and nodes that leave a cluster.

use super::{Cluster, query};
use crate::{Proxy, RedisBuilder, RedisServer, wait::wait_until};

impl Cluster {
    /// Makes a replica replace its primary, which becomes a replica if it is running.
    pub fn take_over(&self, replica: &RedisServer) {
        replica.cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        wait_until("the replica is a primary", || {
            self.primaries().iter().any(|node| node.port == replica.port)
        });
        self.wait_until_settled();
    }

    /// Makes the running nodes forget a node.
    pub fn forget(&self, node: &RedisServer) {
        let place = self.nodes.iter().position(|other| other.port == node.port);
        let id = &self.ids[place.expect("the node is in this cluster")];
        for other in self.running().filter(|other| other.port != node.port) {
            // From Redis 7.2 on, a node may already have forgotten it through gossip.
            let _ = other.command(&["CLUSTER", "FORGET", id]);
        }
    }

    /// Gives the slots of a primary without replicas to another one, and resets it as
    /// `redis-cli --cluster del-node` does. It keeps running, and its keys are lost.
    pub fn scale_in(&self, leaving: &RedisServer, heir: &RedisServer) {
        let ranges =
            self.map().into_iter().filter(|range| self.nodes[range.2].port == leaving.port);
        let slots: Vec<_> =
            ranges.flat_map(|range| range.0..=range.1).map(|slot| slot.to_string()).collect();
        leaving.cli(&["FLUSHALL"]);
        leaving.cli(&["CLUSTER", "RESET", "SOFT"]);
        self.forget(leaving);
        let slots = slots.iter().map(String::as_str);
        heir.cli(&["CLUSTER", "ADDSLOTS"].into_iter().chain(slots).collect::<Vec<_>>());
        wait_until("the other nodes serve all slots", || {
            let mut others = self.running().filter(|node| node.port != leaving.port);
            others.all(|node| query(node, &["CLUSTER", "INFO"]).contains("cluster_state:ok"))
        });
    }

    /// Cuts a node off from the cluster bus, while clients still reach it. Its connections close,
    /// and its keys are lost.
    ///
    /// A copy with the same ID and slot map takes its place behind a proxy. The copy and the other
    /// nodes have wrong bus ports for each other. This `Cluster` treats the node as down.
    pub fn cut_off(&self, node: &RedisServer, settings: RedisBuilder) -> (RedisServer, Proxy) {
        node.cli(&["CLUSTER", "SAVECONFIG"]);
        let file = node.dir.join(super::super::builder::DATA).join("nodes.conf");
        let mut nodes = std::fs::read_to_string(file).expect("the node has saved it");
        node.kill();
        // Nothing listens on the bus port of the node that was killed.
        let bus = |node: &RedisServer| format!("@{}", u32::from(node.port) + 10_000);
        for other in &self.nodes {
            nodes = nodes.replace(&bus(other), &bus(node));
        }
        let settings = settings.config("cluster-enabled", "yes").nodes(nodes);
        let copy = settings.config("cluster-announce-port", &node.port.to_string()).start();
        let proxy = Proxy::start_on(node.port, copy.port);
        (copy, proxy)
    }
}
