//! The records through which the calls of several processes form one group. See
//! `docs/internals/protocol.md#fleet-groups`.

use std::{any::TypeId, time::Duration};

use super::{BoxFuture, Response};
use crate::{protocol::messages::AcquireError, types::namespace::StoredKey, util::clock::Instant};

// The scripts have the same constants.

/// How long a group's record outlasts its last renewal. If it is longer, members wait longer for a
/// dead leader. If it is shorter, a leader's pause fails their calls sooner.
pub(crate) const GROUP_LIFETIME: Duration = Duration::from_secs(5);
/// After this time without a renewal, a leader may be dead. It covers two renewals, which are
/// 200 ms apart. With more, further calls join a dead leader's group and fail. With less, one late
/// renewal closes a healthy group.
pub(crate) const MISSED_RENEWALS: Duration = Duration::from_millis(500);
/// How long a verdict waits for members that cannot reach the server. With less, a shorter stall
/// fails calls whose items have run. With more, records take memory for longer, and members report
/// an outage later.
pub(crate) const VERDICT_LIFETIME: Duration = Duration::from_secs(20);
/// The most bytes of JSON that the members of a group may post, since a large reply holds up the
/// server and the link.
pub(crate) const GROUP_BYTES: usize = 1 << 20;

/// The calls that may share a group.
#[derive(Clone, Debug)]
pub(crate) struct Fleet {
    pub(crate) key: StoredKey,
    pub(crate) name: &'static str,
    /// The type of the body. It is the same in all processes that run one build of a program.
    pub(crate) function: TypeId,
}

/// The calls that one `join` posts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parcel<'a> {
    /// It is used once, and also names the group if the parcel opens one.
    pub(crate) id: &'a str,
    pub(crate) json: &'a str,
    pub(crate) items: usize,
    pub(crate) most_items: usize,
    pub(crate) deadline: Instant,
}

#[derive(Debug)]
pub(crate) enum Joined {
    AsMember,
    AsLeader,
    /// Nothing was posted, because the request did not name the open group. Contains the ID of the
    /// open group, if there is one.
    TryAgain(Option<String>),
}

/// Parcels or their outcomes, by the parcels' IDs.
pub(crate) type ByParcel = Vec<(String, Vec<u8>)>;

#[derive(Debug)]
pub(crate) struct GroupState {
    /// The remaining lifetime of its record; `None` if there is no record.
    pub(crate) remaining: Option<Duration>,
    /// The outcome of each parcel that the request has named. It is empty for a parcel that is
    /// returned.
    pub(crate) verdict: Option<Vec<Vec<u8>>>,
}

pub(crate) trait Groups: Send + Sync {
    /// Adds a parcel to the group `open`, or else opens a group. It is never sent twice, since the
    /// parcel could then run twice.
    fn join<'a>(
        &'a self,
        fleet: &'a Fleet,
        open: Option<&'a str>,
        parcel: Parcel<'a>,
    ) -> BoxFuture<'a, Result<Joined, AcquireError>>;

    fn renew<'a>(&'a self, fleet: &'a Fleet, group: &'a str) -> Response<'a, ()>;

    /// Closes a group, and returns the parcels of its members in their order.
    fn take<'a>(&'a self, fleet: &'a Fleet, group: &'a str) -> Response<'a, ByParcel>;

    /// Writes a group's verdict, and notifies its members.
    fn finish<'a>(
        &'a self,
        fleet: &'a Fleet,
        group: &'a str,
        verdict: &'a ByParcel,
    ) -> Response<'a, ()>;

    fn read<'a>(
        &'a self,
        fleet: &'a Fleet,
        group: &'a str,
        parcels: &'a [String],
    ) -> Response<'a, GroupState>;
}
