//! The records through which the calls of several processes form one group. See
//! `docs/internals/protocol.md#fleet-groups`.

use std::time::Duration;

use super::{BoxFuture, Response};
use crate::{protocol::messages::AcquireError, types::key::LockKey, util::clock::Instant};

/// How long a group's record outlasts its last renewal, or its verdict. The scripts have the same
/// constant.
pub(crate) const GROUP_LIFETIME: Duration = Duration::from_secs(5);
/// The most bytes of JSON that the members of a group may post. The scripts have the same constant.
pub(crate) const GROUP_BYTES: usize = 1 << 20;

/// The calls that may share a group.
#[derive(Clone, Debug)]
pub(crate) struct Fleet {
    pub(crate) key: LockKey,
    pub(crate) name: &'static str,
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
    /// Nothing was posted, because the request has not named the open group. That is this one, if
    /// there is any.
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
