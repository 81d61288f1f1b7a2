//! Finds the holder of a lock.

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use redis::Value;

use super::Quorum;
use crate::{
    redis::{
        node::{failure::unexpected, link::Priority},
        wire::{call::Call, reply::read_record},
    },
    store::FoundRecord,
    types::{error::BackendError, key::LockKey},
    util::clock::Instant,
};

impl Quorum {
    /// Returns the record that a majority has, or `None` if no record can have a majority.
    pub(super) async fn find(
        &self,
        key: &LockKey,
        give_up: Instant,
    ) -> Result<Option<FoundRecord>, BackendError> {
        let members = &self.members;
        let read = |server: usize| async move {
            let reply =
                members.links[server].call(Call::find(key), Priority::Acquisition, give_up).await;
            let found = reply.and_then(|reply| match reply.value {
                Value::Nil => Ok(None),
                value => read_record(&value).map(Some).ok_or_else(|| unexpected(&value)),
            });
            found.map_err(|error| members.locate(server, error))
        };
        let mut replies: FuturesUnordered<_> = (0..members.len()).map(read).collect();
        let (mut records, mut errors, mut most_alike) = (Vec::<FoundRecord>::new(), Vec::new(), 0);
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(Some(mut record)) => {
                    let alike = records.iter().filter(|other| other.token == record.token);
                    most_alike = most_alike.max(alike.clone().count() + 1);
                    if most_alike >= members.majority() {
                        record.remaining =
                            alike.map(|other| other.remaining).fold(record.remaining, Ord::min);
                        return Ok(Some(record));
                    }
                    records.push(record);
                }
                Ok(None) => {}
                Err(error) => errors.push(error),
            }
            if most_alike + replies.len() + errors.len() < members.majority() {
                return Ok(None);
            }
        }
        Err(members.summarize(errors))
    }
}
