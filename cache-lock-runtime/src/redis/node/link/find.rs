//! Reads the record of a lock, for an operator.

use std::sync::Arc;

use futures_util::future::join;
use redis::Value;

use super::{Link, Priority};
use crate::{
    redis::{
        node::failure::unexpected,
        wire::{call::Call, reply::read_record},
    },
    store::FoundRecord,
    types::{error::BackendError, namespace::StoredKey},
    util::clock::Instant,
};

impl Link {
    /// The fence only refines the age, so it has a request of its own, which may fail. A script with
    /// both keys would fail while their slot migrates.
    pub(crate) async fn find(
        self: &Arc<Self>,
        key: &StoredKey,
        give_up: Instant,
    ) -> Result<Option<FoundRecord>, BackendError> {
        let send = |call| self.call(call, Priority::Acquisition, give_up);
        let (record, fence) = join(send(Call::find(key)), send(Call::fence_age(key))).await;
        let fence = fence.ok().map(|reply| reply.value);

        match record?.value {
            Value::Nil => Ok(None),
            value => {
                read_record(&value, fence.as_ref()).map(Some).ok_or_else(|| unexpected(&value))
            }
        }
    }
}
