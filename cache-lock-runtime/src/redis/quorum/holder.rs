//! Finds the holder of a lock, and takes the lock away.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use redis::Value;

use super::Quorum;
use crate::{
    redis::{
        node::{failure::unexpected, link::Priority},
        wire::call::Call,
    },
    store::FoundRecord,
    types::{
        error::{BackendError, BackendErrorKind},
        fence::FencingToken,
        namespace::StoredKey,
    },
    util::clock::Instant,
};

/// The time for a repair that is already on its way, beyond two round trips. With less, the repair
/// may restore a record after the last round. With more, a forced release takes longer.
const REPAIR: Duration = Duration::from_millis(50);

/// A forced release fails if the holder still restores its record after this many rounds. With
/// fewer, it fails more often against a holder that renews often. With more, it fails later.
const ROUNDS: usize = 5;

impl Quorum {
    /// Deletes a holder's record, and returns a fencing token between the holder's and the next
    /// one's.
    ///
    /// A renewal that sees only some of the deletions repairs them, so they are repeated until a
    /// round finds no record.
    pub(super) async fn force_release(
        &self,
        key: &StoredKey,
        record: &[u8],
    ) -> Result<Option<FencingToken>, BackendError> {
        let lifetime = self.settings.fence_lifetime;
        let fences = self.on_each(&Call::revoke(key, record, 0, lifetime)).await?;
        let fence = fences.into_iter().fold(0, i64::max);

        let call = Call::revoke(key, record, fence, lifetime);
        for round in 0..ROUNDS {
            if self.on_each(&call).await?.iter().all(|deleted| *deleted == 0) {
                return Ok((round > 0).then_some(FencingToken::new(fence)));
            }
            self.driver.sleep_until(Instant::now() + REPAIR + self.members.round_trip() * 2).await;
        }

        let message = "the holder keeps restoring its lock; try again";
        Err(BackendError::new(BackendErrorKind::Unavailable, message))
    }

    /// Sends a call to the servers, and returns their integer replies. Fails without a majority.
    async fn on_each(&self, call: &Call) -> Result<Vec<i64>, BackendError> {
        let members = &self.members;
        let give_up = Instant::now() + self.settings.attempt;
        let send = |server: usize| async move {
            let reply = members.links[server].call(call.clone(), Priority::Release, give_up).await;
            let number = reply.and_then(|reply| match reply.value {
                Value::Int(number) => Ok(number),
                other => Err(unexpected(&other)),
            });
            number.map_err(|error| members.locate(server, error))
        };

        let mut replies: FuturesUnordered<_> =
            members.to_ask(Instant::now()).into_iter().map(send).collect();
        let mut numbers = Vec::new();
        let mut errors = Vec::new();
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(number) => numbers.push(number),
                Err(error) => errors.push(error),
            }
        }

        if numbers.len() < members.majority() {
            Err(members.summarize(errors))
        } else {
            Ok(numbers)
        }
    }

    /// Returns the record that a majority has, or `None` if no record can have a majority.
    ///
    /// Its lease is the longest in that majority, since only one of those servers is certain to have
    /// the last confirmed extension.
    pub(super) async fn find(
        &self,
        key: &StoredKey,
        give_up: Instant,
    ) -> Result<Option<FoundRecord>, BackendError> {
        let members = &self.members;
        let read = |server: usize| async move {
            let found = members.links[server].find(key, give_up).await;
            found.map_err(|error| members.locate(server, error))
        };

        let mut replies: FuturesUnordered<_> = (0..members.len()).map(read).collect();
        let mut records = Vec::<FoundRecord>::new();
        let mut errors = Vec::new();
        let mut most_alike = 0;
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(Some(mut record)) => {
                    let alike = records.iter().filter(|other| other.token == record.token);
                    most_alike = most_alike.max(alike.clone().count() + 1);
                    if most_alike >= members.majority() {
                        let leases = alike.map(|other| other.remaining);
                        record.remaining = leases.fold(record.remaining, longer);
                        return Ok(Some(record));
                    }
                    records.push(record);
                }
                Ok(None) => {}
                Err(error) => errors.push(error),
            }

            let most_possible = most_alike + replies.len() + errors.len();
            if most_possible < members.majority() {
                return Ok(None);
            }
        }

        Err(members.summarize(errors))
    }
}

/// The longer of two leases. `None` is a lease that never expires.
fn longer(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    Some(one?.max(other?))
}
