use super::RedisServer;
use crate::wait::wait_until;

const SLOTS: usize = 16384;

impl RedisServer {
    /// The primaries of a Redis Cluster, which share the slots evenly. Each serves requests when this returns.
    ///
    /// # Panics
    /// As [`RedisServer::start`].
    #[must_use]
    pub fn cluster<const SHARDS: usize>() -> [Self; SHARDS] {
        let nodes = [(); SHARDS].map(|()| Self::builder().config("cluster-enabled", "yes").start());
        // One by one: Redis 6.2 has no command for ranges.
        let slots: Vec<_> = (0..SLOTS).map(|slot| slot.to_string()).collect();
        for (node, slots) in nodes.iter().zip(slots.chunks(SLOTS.div_ceil(SHARDS))) {
            let slots = slots.iter().map(String::as_str);
            node.cli(&["CLUSTER", "ADDSLOTS"].into_iter().chain(slots).collect::<Vec<_>>());
        }
        for node in nodes.iter().skip(1) {
            node.cli(&["CLUSTER", "MEET", "127.0.0.1", &nodes[0].port().to_string()]);
        }
        wait_until("the cluster is up", || {
            nodes.iter().all(|node| node.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok"))
        });
        nodes
    }
}
