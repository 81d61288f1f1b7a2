//! Nodes that join and leave a cluster while it serves requests. No key is lost.

use std::time::{Duration, Instant};

use super::{Cluster, Migration, query, start_node};
use crate::{RedisBuilder, RedisServer, wait::wait_until};

/// A replica abandons a manual failover after 5 s, which a busy machine may need. It is then
/// requested again.
const FAILOVER_RETRY: Duration = Duration::from_secs(6);

impl Cluster {
    /// Adds a shard, and moves these slots to it by classic migration. The first node is the
    /// primary.
    pub fn add_shard(&mut self, nodes: impl IntoIterator<Item = RedisBuilder>, slots: &[usize]) {
        let primary = self.nodes.len();
        nodes.into_iter().for_each(|node| self.join(node));
        (primary + 1..self.nodes.len()).for_each(|replica| self.replicate(replica, primary));
        self.wait_until_introduced();
        self.move_slots(slots, primary);
        self.wait_until_settled();
    }

    /// Moves the slots of the primary of `slot` to the primary of `heir_slot` by classic migration,
    /// and removes the empty shard. Returns the ports of its nodes, that of the primary first.
    pub fn remove_shard(&mut self, slot: usize, heir_slot: usize) -> Vec<u16> {
        let (leaving, heir) = (self.owner(slot), self.owner(heir_slot));
        let primary = &self.nodes[leaving];
        let shard = [primary].into_iter().chain(self.replicas(primary));
        let ports: Vec<_> = shard.map(RedisServer::port).collect();
        let ranges = self.map().into_iter().filter(|range| range.2 == leaving);
        self.move_slots(&ranges.flat_map(|range| range.0..=range.1).collect::<Vec<_>>(), heir);
        self.remove(&ports);
        ports
    }

    /// Replaces the primary of a slot as a rolling update does: a replica takes over by manual
    /// failover, the old primary is removed, and `replica` joins the shard. Returns the port of the
    /// old primary.
    pub fn replace_primary(&mut self, slot: usize, replica: RedisBuilder) -> u16 {
        let port = self.primary(slot).port;
        self.fail_over(slot);
        self.remove(&[port]);
        self.join(replica);
        self.replicate(self.nodes.len() - 1, self.owner(slot));
        self.wait_until_introduced();
        self.wait_until_settled();
        port
    }

    /// Promotes a replica of a slot's shard by manual failover, and waits until the shard's other
    /// nodes follow it.
    pub fn fail_over(&self, slot: usize) {
        let old = self.primary(slot);
        let mut others = self.replicas(old);
        let new = others.pop().expect("the primary has a replica");
        let mut requested: Option<Instant> = None;
        wait_until("the replica has taken over", || {
            let has_taken_over = query(new, &["ROLE"]).starts_with("master");
            if !has_taken_over && requested.is_none_or(|at| at.elapsed() > FAILOVER_RETRY) {
                query(new, &["CLUSTER", "FAILOVER"]);
                requested = Some(Instant::now());
            }
            has_taken_over
        });
        let follows =
            |node: &RedisServer| self.replicas(new).iter().any(|one| one.port == node.port);
        wait_until("the old primary is a replica", || follows(old));
        let id = new.cli(&["CLUSTER", "MYID"]);
        for other in others {
            // A replica that hears from the old primary first may keep following it, as on Redis
            // 8.8.
            wait_until("the shard follows its new primary", || {
                follows(other) || query(other, &["CLUSTER", "REPLICATE", &id]) == "OK"
            });
        }
        self.wait_until_settled();
    }

    fn join(&mut self, node: RedisBuilder) {
        let node = start_node(node);
        // The nodes meet in both directions, since gossip would take seconds.
        for other in &self.nodes {
            node.meet(other);
            other.meet(&node);
        }
        self.ids.push(node.cli(&["CLUSTER", "MYID"]));
        self.nodes.push(node);
    }

    /// Waits until each node serves requests and knows every node's role, and each replica has its
    /// primary's data.
    fn wait_until_introduced(&self) {
        let is_replica = |node: &RedisServer| query(node, &["ROLE"]).starts_with("slave");
        let replicas = self.nodes.iter().filter(|node| is_replica(node)).count();
        for node in &self.nodes {
            wait_until("the nodes know each other", || {
                let known = query(node, &["CLUSTER", "NODES"]);
                self.ids.iter().all(|id| known.lines().any(|line| line.starts_with(id)))
                    && known.matches("slave").count() == replicas
                    && query(node, &["CLUSTER", "INFO"]).contains("cluster_state:ok")
                    && !query(node, &["INFO", "replication"]).contains("master_link_status:down")
            });
        }
    }

    fn move_slots(&self, slots: &[usize], to: usize) {
        let owners: Vec<_> = slots.iter().map(|slot| self.owner(*slot)).collect();
        for (&slot, from) in slots.iter().zip(owners) {
            self.close(self.open(Migration { slot, from, to }));
        }
    }

    /// Kills nodes without slots, and makes the others forget them.
    fn remove(&mut self, ports: &[u16]) {
        let leaves = |node: &RedisServer| ports.contains(&node.port);
        // Otherwise a node would see a slot without a running owner.
        wait_until("no node routes to them", || {
            let mut ranges = self.nodes.iter().flat_map(|node| self.map_of(node));
            ranges.all(|range| !leaves(&self.nodes[range.2]))
        });
        self.nodes.iter().filter(|node| leaves(node)).for_each(RedisServer::kill);
        while let Some(place) = self.nodes.iter().position(leaves) {
            self.forget(&self.nodes[place]);
            self.nodes.remove(place);
            self.ids.remove(place);
        }
        self.wait_until_settled();
    }
}
