//! Turns the plan for one server into one for Sentinel or a cluster.

use fastrand::Rng;

use super::{Fault, FaultKind, Plan, one_in, pick};
use crate::time::Millis;

pub(crate) const SENTINELS: usize = 3;
const NODES: usize = 3;
/// The first call to a node takes five round trips, which must fit into the shortest attempt.
const FARTHEST_NODE: Millis = 20;
/// How long a restarted node of a cluster refuses requests.
pub(crate) const NODE_START: Millis = 2010;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topology {
    Single,
    Quorum,
    Sentinel,
    Cluster,
}

/// What a primary's address does after a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldAddress {
    Refuses,
    IsSilent,
}

impl Plan {
    pub(super) fn put_behind_sentinels(&mut self, random: &mut Rng) {
        self.setup.topology = Topology::Sentinel;
        self.add_restart(random);

        for fault in &mut self.faults {
            fault.pick_failover(random);
            if !fault.kind.is_of_server() {
                fault.sentinels =
                    (0..SENTINELS).filter(|_| fault.kind.kills() || random.bool()).collect();
            }
        }
    }

    pub(super) fn spread_over_cluster(&mut self, random: &mut Rng) {
        self.setup.topology = Topology::Cluster;
        self.setup.servers = NODES;
        for latencies in &mut self.setup.latencies {
            *latencies = vec![latencies[0].min(FARTHEST_NODE); NODES];
        }
        self.add_restart(random);

        for mut fault in std::mem::take(&mut self.faults) {
            fault.pick_servers(&self.setup, random);

            // A process needs one address that it knows, so the first node keeps its own.
            if !fault.servers.contains(&0) {
                fault.pick_failover(random);
            }

            let is_starting = |earlier: &Fault| {
                earlier.kind.restarts() && earlier.span.extended(NODE_START).overlaps(fault.span)
            };
            if !fault.kind.is_of_server() || !self.faults.iter().any(is_starting) {
                self.faults.push(fault);
            }
        }
    }

    /// Otherwise only a few of these seeds would have a failover.
    fn add_restart(&mut self, random: &mut Rng) {
        let kind =
            pick(random, &[FaultKind::Restart, FaultKind::EmptyRestart, FaultKind::Rollback]);
        let job = &self.jobs[random.usize(..self.jobs.len())];
        let restart = Fault::new(kind, &self.setup, job, random);

        if random.bool() && !self.faults.iter().any(|other| restart.conflicts_with(other)) {
            self.faults.push(restart);
            self.faults.sort_by_key(|fault| fault.span);
        }
    }
}

impl Fault {
    fn pick_failover(&mut self, random: &mut Rng) {
        if self.kind.restarts() && !one_in(random, 4) {
            self.failover = Some(pick(random, &[OldAddress::Refuses, OldAddress::IsSilent]));
        }
    }
}
