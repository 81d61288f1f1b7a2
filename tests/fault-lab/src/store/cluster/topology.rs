//! Scale-out, scale-in and replaced primaries. None of them loses a record, so none excuses an
//! overlap.

use std::iter;

use super::{Nodes, REPLICAS, SHARDS};
use crate::{
    key::{Group, Key, RELAYS},
    schedule::{Change, Fault, Paused, Successor},
    wire::Tags,
};

/// A hash tag in the slots of each of the first shards. No fault moves their slots to another
/// shard.
const SHARD_TAGS: [&str; SHARDS] = ["b", "c", "a"];
/// A hash tag whose slot moves to the added shard and back.
const SCALED_TAG: &str = "scaled";

impl Nodes {
    pub(super) fn tags_of(&self, fault: Fault) -> Option<Tags> {
        let is_scaled_out = self.cluster.primaries().len() > SHARDS;
        let moving = match fault {
            Fault::ScaleOut(_) if !is_scaled_out => SCALED_TAG,
            Fault::ScaleIn(_) if is_scaled_out => SCALED_TAG,
            Fault::ReplacePrimary(change) => shard_tag(change),
            _ => return None,
        };

        let port = |tag| self.cluster.primary(self.cluster.slot(tag)).port();
        let staying = SHARD_TAGS.into_iter().find(|tag| port(tag) != port(moving));
        let staying = staying.expect("there are several shards");
        Some(Tags { moving: moving.to_owned(), staying: staying.to_owned() })
    }

    pub(super) fn scale_out(&mut self, change: Change) {
        let scaled = self.prepare(SCALED_TAG, change);

        // Few slots, since each takes several commands, but those that have the most requests.
        let groups = [Group::Hot, Group::Slow, Group::Pair, Group::Flight].map(|group| (group, 2));
        let keys = groups.into_iter().chain([(Group::Relay, RELAYS)]);
        let keys =
            keys.flat_map(|(group, keys)| (0..keys).map(move |number| Key { group, number }));
        let slots: Vec<_> = keys
            .map(|key| self.cluster.slot(&format!("{}{key}", self.prefix)))
            .chain([scaled])
            .collect();

        let nodes = iter::repeat_with(|| self.addresses.new_node()).take(1 + REPLICAS);
        self.cluster.add_shard(nodes, &slots);
    }

    pub(super) fn scale_in(&mut self, change: Change) {
        let slot = self.prepare(SCALED_TAG, change);
        let heir = self.cluster.slot(shard_tag(change));
        let ports = self.cluster.remove_shard(slot, heir);

        let successors = iter::once(change.successor).chain(iter::repeat(Successor::Nobody));
        for (port, successor) in ports.into_iter().zip(successors) {
            self.addresses.vacate(port, successor);
        }
    }

    pub(super) fn replace_primary(&mut self, change: Change) {
        let slot = self.prepare(shard_tag(change), change);
        let node = self.addresses.new_node();
        let port = self.cluster.replace_primary(slot, node);
        self.addresses.vacate(port, change.successor);
    }

    /// Returns the tag's slot.
    fn prepare(&mut self, tag: &str, change: Change) -> usize {
        self.calm_down();

        let slot = self.cluster.slot(tag);
        if change.paused != Paused::None {
            // As a server's idle timeout does. A connection that closed only with the node would
            // reveal the change.
            self.cluster.primary(slot).cli(&["CLIENT", "KILL", "TYPE", "normal"]);
            self.cluster.primary(slot).cli(&["CLIENT", "KILL", "TYPE", "pubsub"]);
        }
        slot
    }
}

fn shard_tag(change: Change) -> &'static str {
    SHARD_TAGS[usize::from(change.shard) % SHARDS]
}
