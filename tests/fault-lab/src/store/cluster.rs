//! A Redis Cluster of three primaries with two replicas each, and at times a fourth such shard.

mod addresses;
mod topology;

use std::collections::HashSet;

use test_support::{Cluster, Data, Migration, RedisBuilder, RedisServer, Reply};

use self::addresses::Addresses;
use super::{Backend, StoreEntry, records, replicated_managers};
use crate::{
    clock,
    history::{Loss, Stranger},
    key::{Group, Key},
    schedule::{Cause, Fault, Kind, Planned},
    wire::Tags,
};

pub(super) const ENTRY: StoreEntry = StoreEntry {
    name: "cluster",
    kinds: &[
        Kind::Kill,
        Kind::Stop,
        Kind::Block,
        Kind::FlushScripts,
        Kind::KillClients,
        Kind::FailOver,
        Kind::Migrate,
        Kind::Migrate,
        Kind::StopNode,
        Kind::Topology,
    ],
    in_process: false,
    has_foreigners: false,
    managers: replicated_managers,
    start: |_, setup| Box::new(Nodes::start(setup.prefix())),
};

/// A replica may lag by this much when it is promoted, since it may have been stopped.
const LAG: u64 = 2_000;
/// The minimum time between two failovers. Overlaps are excused around each, so most of a run must
/// be free of them.
const REST: u64 = 30_000;

/// The shards at the start.
const SHARDS: usize = 3;
const REPLICAS: usize = 2;

fn node_settings() -> RedisBuilder {
    // Long enough that the cluster never fails over by itself, which would be a data loss that the
    // lab does not know of.
    RedisServer::builder().config("cluster-node-timeout", "4000")
}

struct Nodes {
    cluster: Cluster,
    addresses: Addresses,
    /// The migration that is open, and its fault.
    open: Option<(Fault, Migration)>,
    /// When the last failover finished.
    moved: u64,
    /// The namespace of the keys.
    prefix: &'static str,
}

impl Nodes {
    fn start(prefix: &'static str) -> Self {
        let cluster = Cluster::with(SHARDS, REPLICAS, node_settings);
        Self { cluster, addresses: Addresses::default(), open: None, moved: 0, prefix }
    }

    fn on_running_nodes(&self, command: &[&str]) {
        let running = self.cluster.nodes().iter().filter(|node| node.is_running());
        for node in running {
            let _ = node.try_command(command);
        }
    }

    fn node(&self, number: u8) -> &RedisServer {
        &self.cluster.nodes()[usize::from(number) % self.cluster.nodes().len()]
    }

    /// Ends the faults of nodes and slots, since the lab's own commands need all nodes.
    fn calm_down(&mut self) {
        for node in self.cluster.nodes() {
            if !node.is_running() {
                node.cont();
            }
        }

        if let Some((_, migration)) = self.open.take() {
            self.cluster.finish(migration);
        }
    }

    fn slot(&self, key: u8) -> usize {
        let group = [Group::Hot, Group::Slow, Group::Pair, Group::Flight][usize::from(key % 4)];
        let key = Key { group, number: u32::from(key / 4 % 2) };
        self.cluster.slot(&format!("{}{key}", self.prefix))
    }

    fn migrate(&mut self, fault: Fault, key: u8, is_atomic: bool) {
        if self.open.is_some() {
            return;
        }

        self.calm_down();
        let slot = self.slot(key);
        if is_atomic && self.cluster.migrate_atomically(slot) {
            return;
        }

        let migration = self.cluster.open_migration(slot);
        // Some of the slot's records are on each side.
        for (place, name) in self.cluster.keys_left(&migration).iter().enumerate() {
            if key >> (3 + place % 5) & 1 == 1 {
                self.cluster.move_key(&migration, name);
            }
        }
        self.open = Some((fault, migration));
    }

    fn fail_over(&mut self, cause: Cause) -> Option<Loss> {
        if clock::now() < self.moved + clock::millis(REST) {
            return None;
        }

        self.calm_down();
        let from = clock::now().saturating_sub(clock::millis(LAG));
        let cluster = &self.cluster;
        let slot = self.slot(0);
        let old = cluster.primary(slot);

        match cause {
            Cause::Command => cluster.fail_over(slot),
            Cause::Kill => {
                old.kill();
                cluster.wait_until_settled();
                old.restart(Data::Keep);
            }
            Cause::Stop => {
                old.stop();
                cluster.wait_until_settled();
                old.cont();
            }
        }

        cluster.wait_until_settled();
        self.moved = clock::now();
        Some(Loss { from, until: self.moved })
    }
}

impl Backend for Nodes {
    fn url(&self, _process: u16, _foreign: bool) -> Option<String> {
        Some(self.cluster.url_with_seeds())
    }

    fn begin(&mut self, planned: &Planned) -> Option<Loss> {
        match planned.fault {
            Fault::FailOver { cause } => return self.fail_over(cause),
            Fault::Migrate { key, is_atomic } => self.migrate(planned.fault, key, is_atomic),
            Fault::StopNode { node } => self.node(node).stop(),
            Fault::ScaleOut(change) => self.scale_out(change),
            Fault::ScaleIn(change) => self.scale_in(change),
            Fault::ReplacePrimary(change) => self.replace_primary(change),
            Fault::FlushScripts => self.on_running_nodes(&["SCRIPT", "FLUSH"]),
            Fault::KillClients => {
                self.on_running_nodes(&["CLIENT", "KILL", "TYPE", "normal"]);
                self.on_running_nodes(&["CLIENT", "KILL", "TYPE", "pubsub"]);
            }
            _ => {}
        }
        None
    }

    fn end(&mut self, fault: Fault) -> Option<Loss> {
        match fault {
            Fault::StopNode { node } => self.node(node).cont(),
            _ if self.open.as_ref().is_some_and(|(open, _)| *open == fault) => self.calm_down(),
            _ => {}
        }
        None
    }

    fn heal(&mut self) -> Option<Loss> {
        self.calm_down();
        None
    }

    fn left(&mut self, dead: &HashSet<u32>) -> Vec<String> {
        let mut left = Vec::new();
        for node in self.cluster.primaries() {
            let mut control =
                |parts: &[&str]| -> Option<Reply> { node.try_command(parts).ok()?.ok() };
            left.extend(records::left(&mut control, self.moved, dead));
        }
        left
    }

    fn tags(&self, fault: Fault) -> Option<Tags> {
        self.tags_of(fault)
    }

    fn strangers(&mut self) -> Vec<Stranger> {
        self.addresses.stop_strangers()
    }
}
