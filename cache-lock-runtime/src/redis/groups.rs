//! Fleet groups on Redis.

use std::time::Duration;

use redis::{FromRedisValue, Value};
use tokio::time::timeout;

use super::{
    RedisStore,
    node::{
        failure::{Failure, unexpected},
        link::Priority,
    },
    wire::call::Call,
};
use crate::{
    protocol::messages::{AcquireError, Fate},
    store::{
        BoxFuture, Response,
        groups::{ByParcel, Fleet, GroupState, Groups, Joined, Parcel},
    },
    types::error::{BackendError, BackendErrorKind},
    util::clock::Instant,
};

// The codes of `lua/group_codes.lua`.
const MEMBER: i64 = 1;
const LEADER: i64 = 2;

/// More bytes of results than this are sent as a long transfer. With a higher limit, an ordinary
/// request may not finish within an attempt. With a lower one, more groups need an extra round
/// trip.
const LARGE: usize = 256 * 1024;

/// The remaining lifetime, the outcomes, and whether they were left out for their size.
type ReadReply = (i64, Vec<Option<Vec<u8>>>, bool);

impl RedisStore {
    /// The callers of a running group wait for these requests, so they go ahead of new
    /// acquisitions.
    async fn for_group<T: FromRedisValue>(
        &self,
        fleet: &Fleet,
        call: Call,
    ) -> Result<T, BackendError> {
        let link = self.link(&fleet.key);
        let give_up = Instant::now() + link.server.settings.attempt;
        let reply = link.call(call, Priority::Release, give_up).await?;

        decode(reply.value)
    }

    /// Waits for the reply even if it is overdue, since a retry would be just as slow. The link
    /// moves its other requests to a new connection meanwhile.
    async fn transfer<T: FromRedisValue>(
        &self,
        fleet: &Fleet,
        call: Call,
    ) -> Result<T, BackendError> {
        let link = self.link(&fleet.key);
        let attempt = link.server.settings.attempt;
        let submitted = link.submit_call(call, Priority::Release, attempt);

        let mut reply = link.wait_for(&submitted, Instant::now() + attempt).await.reply;
        if matches!(reply, Err(Failure::Overdue(_))) {
            let latest = link.server.settings.longest_flight();
            reply = timeout(latest, submitted.exchange()).await.map_or(reply, |late| late.reply);
        }

        decode(reply.map_err(Failure::into_error)?)
    }
}

/// The reply may contain users' data, so the error does not quote it.
fn decode<T: FromRedisValue>(reply: Value) -> Result<T, BackendError> {
    T::from_redis_value(reply).map_err(|_| {
        BackendError::new(BackendErrorKind::Unavailable, "unexpected response to a group script")
    })
}

impl Groups for RedisStore {
    fn join<'a>(
        &'a self,
        fleet: &'a Fleet,
        open: Option<&'a str>,
        parcel: Parcel<'a>,
    ) -> BoxFuture<'a, Result<Joined, AcquireError>> {
        Box::pin(async move {
            let link = self.link(&fleet.key);
            let attempt = link.server.settings.attempt;
            let call = Call::join_group(fleet, open, parcel);
            let join = link.submit_call(call, Priority::Acquisition, attempt);

            let failure = match link.wait_for(&join, Instant::now() + attempt).await.reply {
                Ok(Value::Int(MEMBER)) => return Ok(Joined::AsMember),
                Ok(Value::Int(LEADER)) => return Ok(Joined::AsLeader),
                Ok(Value::BulkString(open)) => {
                    let open = String::from_utf8(open).ok().filter(|id| !id.is_empty());
                    return Ok(Joined::TryAgain(open));
                }
                Ok(other) => Failure::Unknown(unexpected(&other)),
                Err(failure) => failure,
            };

            let fate = match failure {
                // Adding the parcel is the script's last command, so an aborted script has not
                // added it.
                Failure::NotSent(_) | Failure::Refused(_) | Failure::Aborted(_) => {
                    Fate::NotExecuted
                }
                Failure::Unknown(_) | Failure::Closed(_) | Failure::Overdue(_) => Fate::Unanswered,
            };
            Err(AcquireError { error: failure.into_error(), fate })
        })
    }

    fn renew<'a>(&'a self, fleet: &'a Fleet, group: &'a str) -> Response<'a, ()> {
        Box::pin(self.for_group(fleet, Call::renew_group(fleet, group)))
    }

    fn take<'a>(&'a self, fleet: &'a Fleet, group: &'a str) -> Response<'a, ByParcel> {
        Box::pin(async move {
            let fields: ByParcel = self.for_group(fleet, Call::take_group(fleet, group)).await?;

            let parcel = |(id, mut value): (String, Vec<u8>)| {
                let space = value.iter().position(|byte| *byte == b' ')?;
                let position: u64 = str::from_utf8(&value[..space]).ok()?.parse().ok()?;
                Some((position, (id, value.split_off(space + 1))))
            };
            let mut parcels: Vec<_> = fields.into_iter().filter_map(parcel).collect();
            parcels.sort_unstable_by_key(|(position, _)| *position);

            Ok(parcels.into_iter().map(|(_, parcel)| parcel).collect())
        })
    }

    fn finish<'a>(
        &'a self,
        fleet: &'a Fleet,
        group: &'a str,
        verdict: &'a ByParcel,
    ) -> Response<'a, ()> {
        Box::pin(async move {
            let bytes: usize = verdict.iter().map(|(_, outcome)| outcome.len()).sum();
            if bytes <= LARGE {
                return self.for_group(fleet, Call::finish_group(fleet, group, verdict)).await;
            }

            // A small write goes first, so that no retry sends the results in vain during an outage.
            self.renew(fleet, group).await?;

            let mut call = Call::finish_group(fleet, group, verdict);
            call.needs_text = true;
            self.transfer(fleet, call).await
        })
    }

    fn read<'a>(
        &'a self,
        fleet: &'a Fleet,
        group: &'a str,
        parcels: &'a [String],
    ) -> Response<'a, GroupState> {
        Box::pin(async move {
            let read = |most_bytes| Call::read_group(fleet, group, parcels, most_bytes);
            let (remaining, outcomes, _) =
                match self.for_group::<ReadReply>(fleet, read(LARGE)).await? {
                    (.., true) => self.transfer(fleet, read(usize::MAX)).await?,
                    whole => whole,
                };

            let remaining = u64::try_from(remaining).ok().map(Duration::from_millis);
            let is_done = outcomes.len() == parcels.len();
            let verdict =
                is_done.then(|| outcomes.into_iter().map(Option::unwrap_or_default).collect());

            Ok(GroupState { remaining, verdict })
        })
    }
}
