mod changes;
mod formation;
mod scaling;
mod simulated;

use std::collections::VecDeque;
use std::sync::Mutex;

use super::Reply;
use super::{RedisBuilder, RedisServer};
use crate::simulation;
use crate::wait::wait_until;

const SLOTS: usize = 16384;
const CLUSTERS_IN_STOCK: usize = 8;

impl RedisServer {
    /// Starts a Redis Cluster of one node, and waits until it serves requests.
    ///
    /// # Panics
    /// As [`RedisServer::start`].
    #[must_use]
    pub fn cluster_of_one() -> Self {
        Cluster::with(1, 0, Self::builder).nodes.remove(0)
    }

    fn meet(&self, other: &Self) {
        let port = other.tls_port.unwrap_or(other.port).to_string();
        self.cli(&["CLUSTER", "MEET", "127.0.0.1", &port]);
    }
}

/// A Redis Cluster on 127.0.0.1. Its methods panic if the cluster does not reach the requested
/// state within a minute.
#[derive(Debug)]
pub struct Cluster {
    /// The initial primaries, followed by their replicas.
    nodes: Vec<RedisServer>,
    ids: Vec<String>,
}

/// A classic (key by key) migration of a slot that is in progress.
#[derive(Debug)]
#[must_use = "the slot stays open until `Cluster::finish`"]
pub struct Migration {
    slot: usize,
    from: usize,
    to: usize,
}

/// The first slot, the last slot and the primary of each range.
type SlotMap = Vec<(usize, usize, usize)>;

impl Cluster {
    /// Starts three primaries that share the slots evenly, and waits until each serves requests.
    #[must_use]
    pub fn start() -> Self {
        Self::with(3, 0, RedisServer::builder)
    }

    /// Starts a cluster with `replicas` replicas per primary and custom node settings. A failover
    /// waits for `cluster-node-timeout`.
    #[must_use]
    pub fn with(primaries: usize, replicas: usize, node: impl Fn() -> RedisBuilder) -> Self {
        let cluster = Self::launch(primaries, replicas, node);
        if cluster.nodes.len() > 1 && !simulation::is_on() {
            cluster.form(primaries);
        }

        cluster.wait_until_settled();
        cluster
    }

    /// Like [`start`](Self::start), for a process that needs many clusters. A new node refuses
    /// requests for 2 s, so this call launches further clusters for the calls that follow. Each is
    /// used once.
    ///
    /// # Panics
    /// As [`RedisServer::start`].
    #[must_use]
    pub fn from_stock() -> Self {
        static STOCK: Mutex<VecDeque<Cluster>> = Mutex::new(VecDeque::new());
        if simulation::is_on() {
            return Self::start();
        }

        loop {
            let launched = Self::launch(3, 0, RedisServer::builder);
            let mut stock = STOCK.lock().expect("no thread panics under the mutex");
            stock.push_back(launched);
            if stock.len() > CLUSTERS_IN_STOCK
                && let Some(oldest) = stock.pop_front()
            {
                drop(stock);
                oldest.wait_until_settled();
                return oldest;
            }
        }
    }

    fn launch(primaries: usize, replicas: usize, node: impl Fn() -> RedisBuilder) -> Self {
        if simulation::is_on() {
            assert_eq!(replicas, 0, "replication cannot be simulated");
            return Self::launch_simulated(primaries, node);
        }

        let nodes: Vec<_> = (0..primaries * (1 + replicas)).map(|_| start_node(node())).collect();
        let ids: Vec<_> = nodes.iter().map(|node| node.cli(&["CLUSTER", "MYID"])).collect();
        // The slots are listed one by one, since Redis 6.2 has no command for ranges.
        let slots: Vec<_> = (0..SLOTS).map(|slot| slot.to_string()).collect();
        for (node, slots) in nodes.iter().zip(slots.chunks(SLOTS.div_ceil(primaries))) {
            let slots = slots.iter().map(String::as_str);
            node.cli(&["CLUSTER", "ADDSLOTS"].into_iter().chain(slots).collect::<Vec<_>>());
        }
        for (index, node) in nodes.iter().enumerate() {
            node.cli(&["CLUSTER", "SET-CONFIG-EPOCH", &(index + 1).to_string()]);
        }
        // Every pair of nodes meets directly, since gossip would take seconds.
        for (index, node) in nodes.iter().enumerate() {
            nodes[..index].iter().for_each(|other| node.meet(other));
        }

        Self { nodes, ids }
    }

    /// All nodes, in the order in which they were started.
    #[must_use]
    pub fn nodes(&self) -> &[RedisServer] {
        &self.nodes
    }

    /// The `redis://` URL of the first node.
    #[must_use]
    pub fn url(&self) -> String {
        self.nodes[0].url_through(self.nodes[0].port)
    }

    /// The `redis-cluster://` URL, with every node as a seed.
    #[must_use]
    pub fn url_with_seeds(&self) -> String {
        let seeds: Vec<_> =
            self.nodes[1..].iter().map(|node| format!("node=127.0.0.1:{}", node.port)).collect();
        format!("{}?{}", self.url().replacen("://", "-cluster://", 1), seeds.join("&"))
    }

    /// The slot of a key.
    #[must_use]
    pub fn slot(&self, key: &str) -> usize {
        let node = self.running().next().expect("a node runs");
        node.cli(&["CLUSTER", "KEYSLOT", key]).parse().expect("a number")
    }

    /// The node that owns a slot, according to the first running node.
    #[must_use]
    pub fn primary(&self, slot: usize) -> &RedisServer {
        &self.nodes[self.owner(slot)]
    }

    /// The nodes that own slots, in the order of [`nodes`](Self::nodes).
    #[must_use]
    pub fn primaries(&self) -> Vec<&RedisServer> {
        let map = self.map();
        let has_slots = |index: &usize| map.iter().any(|range| range.2 == *index);
        (0..self.nodes.len()).filter(has_slots).map(|index| &self.nodes[index]).collect()
    }

    /// The running replicas of a primary.
    #[must_use]
    pub fn replicas(&self, primary: &RedisServer) -> Vec<&RedisServer> {
        let line = format!("master_port:{}\r", primary.port);
        self.running()
            .filter(|node| query(node, &["INFO", "replication"]).contains(&line))
            .collect()
    }

    /// A key `prefix:N` for each of the [`primaries`](Self::primaries).
    #[must_use]
    pub fn key_on_each_primary(&self, prefix: &str) -> Vec<String> {
        let key_on = |primary: &RedisServer| {
            let mut keys = (0..SLOTS).map(|number| format!("{prefix}:{number}"));
            keys.find(|key| self.primary(self.slot(key)).port == primary.port)
                .expect("the primary owns slots")
        };
        self.primaries().into_iter().map(key_on).collect()
    }

    /// Waits until the running nodes agree on the slots, each slot's primary runs, and each replica
    /// follows its primary.
    pub fn wait_until_settled(&self) {
        wait_until("the cluster has settled", || {
            let map = self.map();
            let is_settled = |node: &RedisServer| {
                let replication = query(node, &["INFO", "replication"]);
                let is_primary = map.iter().any(|range| self.nodes[range.2].port == node.port);
                let role = if is_primary { "role:master" } else { "master_link_status:up" };
                query(node, &["CLUSTER", "INFO"]).contains("cluster_state:ok")
                    && self.map_of(node) == map
                    && replication.contains(role)
            };
            map.iter().all(|range| self.nodes[range.2].is_running())
                && self.running().all(is_settled)
        });
    }

    /// Opens a slot for a classic migration to the next primary, and moves no key.
    pub fn open_migration(&self, slot: usize) -> Migration {
        let from = self.owner(slot);
        self.open(Migration { slot, from, to: self.next_primary(from) })
    }

    fn open(&self, migration: Migration) -> Migration {
        let (Migration { from, to, .. }, number) = (&migration, migration.slot.to_string());
        self.nodes[*to].cli(&["CLUSTER", "SETSLOT", &number, "IMPORTING", &self.ids[*from]]);
        self.nodes[*from].cli(&["CLUSTER", "SETSLOT", &number, "MIGRATING", &self.ids[*to]]);
        migration
    }

    /// Moves one key of an open slot, if it exists.
    pub fn move_key(&self, migration: &Migration, key: &str) {
        let port = self.nodes[migration.to].port.to_string();
        self.nodes[migration.from].cli(&["MIGRATE", "127.0.0.1", &port, key, "0", "30000"]);
    }

    /// The keys of an open slot that have not been moved.
    #[must_use]
    pub fn keys_left(&self, migration: &Migration) -> Vec<String> {
        let keys = ["CLUSTER", "GETKEYSINSLOT", &migration.slot.to_string(), "1000"];
        self.nodes[migration.from].cli(&keys).lines().map(str::to_owned).collect()
    }

    /// Moves the remaining keys, and then assigns the slot to its new owner.
    pub fn finish(&self, migration: Migration) {
        self.close(migration);
        self.wait_until_settled();
    }

    fn close(&self, migration: Migration) {
        wait_until("all keys are moved", || {
            let left = self.keys_left(&migration);
            left.iter().for_each(|key| self.move_key(&migration, key));
            left.is_empty()
        });
        let Migration { slot, from, to } = migration;
        // The order matters: the new owner must not redirect to the old one.
        let (source, target) = (&self.nodes[from], &self.nodes[to]);
        let others = self.primaries().into_iter();
        let others = others.filter(|node| node.port != source.port && node.port != target.port);
        for node in [target, source].into_iter().chain(others) {
            let assign = ["CLUSTER", "SETSLOT", &slot.to_string(), "NODE", &self.ids[to]];
            if let Err(error) = node.command(&assign) {
                // A primary that has lost its last slot may have become a replica already.
                assert!(query(node, &["ROLE"]).starts_with("slave"), "{assign:?} failed: {error}");
            }
        }
    }

    /// Moves a slot to the next primary by atomic migration. Returns false if the server does not
    /// support that, as before Redis 8.4 and Valkey 9.
    #[must_use]
    pub fn migrate_atomically(&self, slot: usize) -> bool {
        let (from, number) = (self.owner(slot), &*slot.to_string());
        let to = self.next_primary(from);
        let of_redis = (to, vec!["CLUSTER", "MIGRATION", "IMPORT", number, number]);
        let of_valkey = (
            from,
            vec!["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", number, number, "NODE", &self.ids[to]],
        );
        for (node, command) in [of_redis, of_valkey] {
            if self.nodes[node].command(&command).is_ok() {
                wait_until("the slot has moved", || self.owner(slot) == to);
                self.wait_until_settled();
                return true;
            }
        }
        false
    }

    fn replicate(&self, replica: usize, primary: usize) {
        wait_until("the nodes have met", || {
            self.nodes[replica].command(&["CLUSTER", "REPLICATE", &self.ids[primary]]).is_ok()
        });
    }

    fn running(&self) -> impl Iterator<Item = &RedisServer> {
        self.nodes.iter().filter(|node| node.is_running())
    }

    fn owner(&self, slot: usize) -> usize {
        let range =
            self.map().into_iter().find(|(first, last, _)| (*first..=*last).contains(&slot));
        range.expect("the slot has an owner").2
    }

    fn next_primary(&self, from: usize) -> usize {
        let others = self.map().into_iter().map(|range| range.2).filter(|index| *index != from);
        others.min_by_key(|index| (*index < from, *index)).expect("there are several primaries")
    }

    fn map(&self) -> SlotMap {
        self.running().map(|node| self.map_of(node)).find(|map| !map.is_empty()).unwrap_or_default()
    }

    fn map_of(&self, node: &RedisServer) -> SlotMap {
        let Ok(Ok(Reply::Array(ranges))) = node.try_command(&["CLUSTER", "SLOTS"]) else {
            return Vec::new();
        };
        let read = |range: &Reply| {
            // An entry lists the first and last slot, and then the primary's host, port and ID.
            let lines = range.to_string();
            let [first, last, _, _, id, ..] = lines.lines().collect::<Vec<_>>()[..] else {
                return None;
            };
            Some((
                first.parse().ok()?,
                last.parse().ok()?,
                self.ids.iter().position(|own| own == id)?,
            ))
        };
        let mut map: SlotMap = ranges.iter().filter_map(read).collect();
        map.sort_unstable();
        map
    }
}

fn start_node(node: RedisBuilder) -> RedisServer {
    let node = node.config("cluster-enabled", "yes").config("repl-diskless-sync-delay", "0");
    // A replica never migrates to another primary, and may fail over however stale its data is.
    node.config("cluster-allow-replica-migration", "no")
        .config("cluster-replica-validity-factor", "0")
        .start()
}

/// Returns a node's reply, or an empty string if there is none. A node closes its connections when
/// it becomes a replica.
fn query(node: &RedisServer, command: &[&str]) -> String {
    node.try_command(command)
        .ok()
        .and_then(Result::ok)
        .map(|reply| reply.to_string())
        .unwrap_or_default()
}
