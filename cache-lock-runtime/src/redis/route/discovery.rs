//! Requests the slot map from seeds and nodes, over connections that carry no locks.
//!
//! The seeds decide which cluster is ours. The map itself comes from a vote of that cluster's
//! nodes, because `CLUSTER SLOTS` has no epoch, and a node that is cut off from the cluster bus
//! reports an old map.

mod round;

use std::{mem, time::Duration};

use redis::{RedisError, cmd};
use tokio::time::{Instant, timeout, timeout_at};

use self::round::Round;
use super::topology::{Topology, most_common};
use crate::{
    redis::{
        node::{
            address::Address,
            failure::{NO_ADDRESS, describe, is_denied, unexpected},
            server::{Server, Session},
        },
        wire::cluster::read_slots,
    },
    types::error::{BackendError, BackendErrorKind},
};

/// The next node is tried as well if there is no reply for this long. With more, a silent node
/// delays the map for longer. With less, a distant cluster gets needless connections, and slow
/// nodes miss the vote.
pub(super) const STAGGER: Duration = Duration::from_millis(150);

/// The most nodes that vote on the map. Three is the smallest number that outvotes one node with an
/// old map, and each further voter would cost a connection.
const VOTERS: usize = 3;
const MAJORITY: usize = VOTERS / 2 + 1;

/// Why a server has reported no topology.
#[derive(Clone)]
pub(super) enum NoTopology {
    Standalone,
    /// It is a node, but of no working cluster.
    NoSlots,
    Failed(BackendError),
}

impl NoTopology {
    pub(super) fn into_error(self) -> BackendError {
        match self {
            Self::Standalone => {
                BackendError::configuration("the server is not a cluster; write `redis://`")
            }
            Self::NoSlots => BackendError::new(
                BackendErrorKind::Unavailable,
                "no node of the cluster has any slots",
            ),
            Self::Failed(error) => error,
        }
    }

    pub(super) fn is_denied(&self) -> bool {
        matches!(self, Self::Failed(error) if error.kind() == BackendErrorKind::Denied)
    }

    fn is_transient(&self) -> bool {
        matches!(self, Self::NoSlots) || matches!(self, Self::Failed(error) if error.is_transient())
    }

    /// The server is there but cannot reply for now, as when it is loading or has too many clients.
    fn is_busy(&self) -> bool {
        use BackendErrorKind::{Loading, Unavailable};
        matches!(self, Self::Failed(error) if matches!(error.kind(), Loading | Unavailable))
    }
}

impl From<BackendError> for NoTopology {
    fn from(error: BackendError) -> Self {
        Self::Failed(error)
    }
}

/// The topology of the URL's cluster. That is `ours` if any seed belongs to it, and otherwise the
/// cluster of most seeds. `on_disagreement` is called if seeds belong to different clusters.
pub(super) async fn of_seeds(
    server: &Server,
    seeds: &[Address],
    ours: Option<&Topology>,
    on_disagreement: impl Fn(),
) -> Result<Topology, NoTopology> {
    let mut order: Vec<_> = seeds.iter().map(|seed| (seed.clone(), None)).collect();
    if ours.is_some() {
        fastrand::shuffle(&mut order);
    }

    let at_once = if ours.is_some() { 1 } else { seeds.len() };
    let mut round = Round::start(server, order, at_once);

    let mut reports = Vec::new();
    let mut failure = None;
    let mut busy = None;
    let mut deadline = None;
    loop {
        let wait_until = deadline.unwrap_or(Instant::now() + STAGGER);
        match timeout_at(wait_until, round.next()).await {
            Ok(Some((_, Ok((_, report)))))
                if ours.is_some_and(|ours| ours.is_same_cluster(&report)) =>
            {
                if !reports.is_empty() {
                    on_disagreement();
                }
                return Ok(report);
            }
            Ok(Some((seed, Ok((_, report))))) => {
                reports.push((seed, report));
                // A new manager waits only briefly for the other seeds, but a change of cluster
                // waits for all.
                if ours.is_none() {
                    deadline.get_or_insert(Instant::now() + STAGGER);
                }
            }
            Ok(Some((_, Err(error)))) if ours.is_some() && error.is_busy() => busy = Some(error),
            Ok(Some((seed, Err(error)))) => {
                // A change of cluster must not depend on which seed comes back first.
                if ours.is_none() {
                    round.retry(seed, &error);
                }

                // A permanent failure is the most useful one to report.
                if failure.as_ref().is_none_or(NoTopology::is_transient) {
                    failure = Some(error);
                }
            }
            Err(_) if deadline.is_none() => {}
            Ok(None) | Err(_) => break,
        }

        round.widen();
    }

    // The busy seed may still belong to our cluster.
    if let Some(busy) = busy {
        return Err(busy);
    }

    // The URL's order breaks a tie, so that all managers choose alike.
    reports.sort_by_key(|(seed, _)| seeds.iter().position(|other| other == seed));
    let reports: Vec<_> = reports.into_iter().map(|(_, report)| report).collect();
    let chosen = most_common(&reports, Topology::is_same_cluster);
    let (topology, votes) = chosen.ok_or_else(|| failure.unwrap_or_else(|| silent().into()))?;
    if votes < reports.len() {
        on_disagreement();
    }

    Ok(topology)
}

/// The nodes that have voted last. Their connections are kept while the map is loaded often.
#[derive(Default)]
pub(super) struct Voters {
    sessions: Vec<Session>,
}

impl Voters {
    /// The map that most of three nodes of our cluster report. `None` if no node of it replies.
    ///
    /// `expects_change`: a request has failed or was redirected. Otherwise one node suffices to
    /// confirm `ours`.
    pub(super) async fn vote(
        &mut self,
        server: &Server,
        seeds: &[Address],
        ours: &Topology,
        suspect: Option<&Address>,
        expects_change: bool,
    ) -> Option<Topology> {
        let candidates = self.candidates(seeds, ours, suspect);
        let at_once = if expects_change { MAJORITY } else { 1 };
        let mut round = Round::start(server, candidates, at_once);
        let is_known =
            |node: &Address| ours.primaries.contains(node) || ours.replicas.contains(node);

        let mut reports = Vec::new();
        let mut deadline = None;
        while deadline.is_none_or(|deadline| Instant::now() < deadline) {
            match timeout(STAGGER, round.next()).await {
                Ok(Some((_, Ok((session, report))))) if ours.is_same_cluster(&report) => {
                    self.sessions.push(session);
                    let confirms = !expects_change && report.has_same_owners(ours);
                    reports.push(report);

                    let votes = most_common(&reports, Topology::has_same_owners)
                        .map_or(0, |(_, votes)| votes);
                    let is_confirmed = confirms && reports.len() == 1;
                    if is_confirmed || votes == MAJORITY || reports.len() == VOTERS {
                        break;
                    }

                    // This leaves time to try one more node if a voter is silent. A longer wait
                    // would delay the map.
                    deadline.get_or_insert(Instant::now() + STAGGER * 2);
                    // A third node is needed only if two disagree.
                    if round.in_flight() + votes >= MAJORITY {
                        continue;
                    }
                }
                // A seed may be another name of a known node, which would then vote twice.
                Ok(Some((node, Err(error)))) if is_known(&node) => round.retry(node, &error),
                Ok(None) => break,
                _ => {}
            }

            round.widen();
        }

        // A changed map wins a tie if a change is expected. Otherwise the current map does.
        reports.sort_by_key(|report| report.has_same_owners(ours) == expects_change);
        most_common(&reports, Topology::has_same_owners).map(|(topology, _)| topology)
    }

    /// The nodes to query, in order: those with open connections, the other known nodes, the seeds,
    /// and last the suspect.
    fn candidates(
        &mut self,
        seeds: &[Address],
        ours: &Topology,
        suspect: Option<&Address>,
    ) -> Vec<(Address, Option<Session>)> {
        let mut known = [&ours.primaries[..], &ours.replicas].concat();
        fastrand::shuffle(&mut known);

        let open = mem::take(&mut self.sessions).into_iter();
        let mut candidates: Vec<_> =
            open.map(|session| (session.address.clone(), Some(session))).collect();
        for address in known.iter().chain(seeds) {
            if !candidates.iter().any(|(other, _)| other == address) {
                candidates.push((address.clone(), None));
            }
        }

        candidates.sort_by_key(|(address, _)| Some(address) == suspect);
        candidates
    }

    /// Makes other nodes vote next time, in case these agree only because they are cut off
    /// together.
    pub(super) fn replace(&mut self) {
        if self.sessions.len() > 1 {
            self.sessions.clear();
        }
    }
}

/// `server` is that of the URL. `is_cluster` is what `HELLO` has reported on this connection.
pub(super) async fn load(
    server: &Server,
    session: &mut Session,
    is_cluster: Option<bool>,
) -> Result<Topology, NoTopology> {
    let command = cmd("CLUSTER").arg("SLOTS").take();
    let reply = timeout(server.settings.attempt, session.connection.request(&command)).await;
    let reply = reply.map_err(|_| silent())?.map_err(|error| refused(error, is_cluster))?;
    let slots = read_slots(&reply).ok_or_else(|| unexpected(&reply))?;

    let has_nodes = !slots.node_ids.is_empty();
    let topology = Topology::new(slots, &server.endpoint.address, &session.address);
    if topology.ranges.is_empty() {
        let no_address = || BackendError::new(BackendErrorKind::Unavailable, NO_ADDRESS).into();
        return Err(if has_nodes { no_address() } else { NoTopology::NoSlots });
    }

    Ok(topology)
}

fn refused(error: RedisError, is_cluster: Option<bool>) -> NoTopology {
    let is_disabled =
        error.detail().is_some_and(|detail| detail.contains("cluster support disabled"));
    if is_disabled || (is_cluster == Some(false) && is_denied(&error)) {
        return NoTopology::Standalone;
    }

    if is_denied(&error) {
        let message =
            "the server does not allow CLUSTER SLOTS; give the user the ACL rule `+cluster|slots`";
        return BackendError::new(BackendErrorKind::Denied, message).into();
    }

    describe(error).into()
}

pub(super) fn silent() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "no node of the cluster responded")
}
