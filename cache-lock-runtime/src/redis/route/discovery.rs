//! Asks the nodes of a cluster for their slot map, over a connection that carries no locks.

use std::{ops::RangeInclusive, time::Duration};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use redis::{RedisError, cmd};
use tokio::time::timeout;

use crate::{
    redis::{
        node::{
            address::Address,
            failure::{describe, is_denied, unexpected},
            server::{Server, Session},
        },
        wire::cluster::read_slots,
    },
    types::error::{BackendError, BackendErrorKind},
};

/// The next node is asked as well if there is no reply for this long.
const STAGGER: Duration = Duration::from_millis(150);

/// A cluster as one node sees it.
#[derive(Clone, Default)]
pub(super) struct Topology {
    pub(super) ranges: Vec<(RangeInclusive<usize>, Address)>,
    pub(super) primaries: Vec<Address>,
    pub(super) replicas: Vec<Address>,
    /// The ID of the primary, if there is only one.
    pub(super) only_primary: Option<Vec<u8>>,
    /// The URL's server has reported it.
    pub(super) is_from_url: bool,
}

#[derive(Default)]
pub(super) struct Discovery {
    /// The connection that gave the last reply.
    session: Option<Session>,
    known: Vec<Address>,
}

impl Discovery {
    /// Asks the known nodes, then the seeds, and last the node whose failure is the reason. The first reply counts.
    pub(super) async fn load(
        &mut self,
        server: &Server,
        seeds: &[Address],
        suspect: Option<&Address>,
    ) -> Result<Topology, BackendError> {
        fastrand::shuffle(&mut self.known);
        let is_suspect =
            |address: &Address| suspect.is_some_and(|suspect| suspect.is_same(address));
        let open = self.session.take().map(|session| (session.address.clone(), Some(session)));
        let others = self.known.iter().chain(seeds).map(|address| (address.clone(), None));
        let mut candidates: Vec<_> = open.into_iter().chain(others).collect();
        candidates.sort_by_key(|(address, _)| is_suspect(address));
        let mut candidates = candidates.into_iter();
        let (mut asking, mut failure) = (FuturesUnordered::new(), None);
        loop {
            asking
                .extend(candidates.next().map(|(address, session)| ask(server, address, session)));
            match timeout(STAGGER, asking.next()).await {
                Ok(Some(Ok((session, topology)))) => {
                    self.session = Some(session);
                    self.known = [&topology.primaries[..], &topology.replicas].concat();
                    return Ok(topology);
                }
                // A permanent failure is the most useful one to report.
                Ok(Some(Err(error))) => {
                    failure =
                        failure.filter(|first: &BackendError| !first.is_transient()).or(Some(error))
                }
                Ok(None) => return Err(failure.unwrap_or_else(silent)),
                Err(_) => {}
            }
        }
    }
}

async fn ask(
    server: &Server,
    address: Address,
    session: Option<Session>,
) -> Result<(Session, Topology), BackendError> {
    let mut session = match session {
        Some(session) => session,
        None => server.node(address, None).connect().await?,
    };
    let command = cmd("CLUSTER").arg("SLOTS").take();
    let reply = timeout(server.settings.attempt, session.connection.request(&command)).await;
    let reply = reply.map_err(|_| silent())?.map_err(refused)?;
    let ranges = read_slots(&reply).ok_or_else(|| unexpected(&reply))?;
    let only_primary = ranges.first().map(|first| first.primary_id.clone());
    let only_primary = only_primary.filter(|id| ranges.iter().all(|range| range.primary_id == *id));
    let is_from_url = session.address.is_same(&server.endpoint.address);
    let mut topology = Topology { only_primary, is_from_url, ..Topology::default() };
    let address = |announced| server.endpoint.address.node(&session.address, announced);
    for range in ranges {
        let Some(primary) = address(range.primary) else { continue };
        add(&mut topology.primaries, primary.clone());
        topology.ranges.push((range.slots, primary));
        range
            .replicas
            .into_iter()
            .filter_map(address)
            .for_each(|replica| add(&mut topology.replicas, replica));
    }
    if topology.ranges.is_empty() {
        return Err(BackendError::new(
            BackendErrorKind::Unavailable,
            "no node of the cluster has any slots",
        ));
    }
    Ok((session, topology))
}

fn add(addresses: &mut Vec<Address>, address: Address) {
    if !addresses.iter().any(|known| known.is_same(&address)) {
        addresses.push(address);
    }
}

fn refused(error: RedisError) -> BackendError {
    if is_denied(&error) {
        let message =
            "the server does not allow CLUSTER SLOTS; give the user the ACL rule `+cluster|slots`";
        return BackendError::new(BackendErrorKind::Denied, message);
    }
    if error.detail().is_some_and(|detail| detail.contains("cluster support disabled")) {
        return BackendError::new(
            BackendErrorKind::Configuration,
            "the server is not a cluster; write `redis://`",
        );
    }
    describe(error)
}

pub(super) fn silent() -> BackendError {
    BackendError::new(BackendErrorKind::Timeout, "no node of the cluster responded")
}
