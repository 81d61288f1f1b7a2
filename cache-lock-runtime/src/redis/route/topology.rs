//! A cluster as one of its nodes reports it, and how such reports are compared.

use std::{cmp::Reverse, collections::BTreeSet, ops::RangeInclusive};

use crate::redis::{node::address::Address, wire::cluster::Slots};

#[derive(Clone, Default)]
pub(super) struct Topology {
    /// In the order of their slots.
    pub(super) ranges: Vec<(RangeInclusive<usize>, Address)>,
    pub(super) primaries: Vec<Address>,
    pub(super) replicas: Vec<Address>,
    /// The ID of the primary, if there is only one.
    pub(super) only_primary: Option<Vec<u8>>,
    /// The primary of some slots has no known address.
    pub(super) is_partial: bool,
    /// The URL's server has reported it.
    pub(super) is_from_url: bool,
    node_ids: BTreeSet<Vec<u8>>,
}

impl Topology {
    /// `url` supplies the settings of the addresses, and `from` is the node that replied.
    pub(super) fn new(slots: Slots, url: &Address, from: &Address) -> Self {
        let Slots { mut ranges, node_ids, is_partial } = slots;
        ranges.sort_by_key(|range| *range.slots.start());

        let first_primary = ranges.first().map(|first| first.primary_id.clone());
        let only_primary =
            first_primary.filter(|id| ranges.iter().all(|range| range.primary_id == *id));
        let mut topology = Self {
            only_primary,
            is_partial,
            is_from_url: from == url,
            node_ids,
            ..Self::default()
        };

        for range in ranges {
            let Some(primary) = url.node(from, range.primary) else { continue };
            add(&mut topology.primaries, primary.clone());
            topology.ranges.push((range.slots, primary));

            for replica in range.replicas.into_iter().filter_map(|replica| url.node(from, replica))
            {
                add(&mut topology.replicas, replica);
            }
        }

        topology
    }

    /// A cluster has no ID of its own, so two reports are of one cluster if they share half of the
    /// shorter list of node IDs. One ID would not do, since a node that is removed from a cluster
    /// may join another under the same ID.
    pub(super) fn is_same_cluster(&self, other: &Self) -> bool {
        let shared = self.node_ids.intersection(&other.node_ids).count();
        2 * shared >= self.node_ids.len().min(other.node_ids.len())
    }

    pub(super) fn has_same_owners(&self, other: &Self) -> bool {
        self.ranges == other.ranges
    }
}

fn add(addresses: &mut Vec<Address>, address: Address) {
    if !addresses.contains(&address) {
        addresses.push(address);
    }
}

/// Returns the most common report and its number of votes. The first report wins a tie.
pub(super) fn most_common(
    reports: &[Topology],
    agree: fn(&Topology, &Topology) -> bool,
) -> Option<(Topology, usize)> {
    let agreeing = |report| reports.iter().filter(move |other| agree(report, other));
    let best = reports.iter().min_by_key(|report| Reverse(agreeing(report).count()))?;

    let is_from_url = agreeing(best).any(|report| report.is_from_url);
    Some((Topology { is_from_url, ..best.clone() }, agreeing(best).count()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_is_recognised_by_half_of_its_nodes() {
        let of = |ids: &str| Topology {
            node_ids: ids.bytes().map(|id| vec![id]).collect(),
            ..Topology::default()
        };
        for (before, after, is_same) in [
            ("abc", "abcdef", true),
            ("abcdef", "def", true),
            ("ab", "bc", true),
            ("abc", "axy", false),
            ("a", "x", false),
            ("", "abc", true),
        ] {
            assert_eq!(of(before).is_same_cluster(&of(after)), is_same, "{before}, {after}");
        }
    }
}
