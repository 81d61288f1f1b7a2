//! What follows a write that has matched nothing.
//!
//! The caller acts on a miss. So the miss must be `Stale` if a newer holder has written the
//! document, and no older holder may make the filter match afterwards. A write therefore takes up
//! to four attempts, each of which ends the call if it matches or inserts:
//!
//! ```text
//!        the filter matches by now            miss, with `upsert`          duplicate key
//! First --------------------------> Repeat --------------------> Upsert ---------------> AfterDuplicate
//!   '------------------------------------------------------------^
//! ```

use futures_util::future::join;
use mongodb::{
    bson::{Document, doc},
    error::{Error, ErrorKind, WriteFailure},
};

use super::{FencedSession, send::send};
use crate::fenced::{
    FenceError, filter, own_session::WriteKind, shard_key, topology::Topology, write_lock,
};

const DUPLICATE_KEY: i32 = 11000;

/// The document that a write is meant for.
pub(super) struct Target {
    pub(super) filter: Document,
    /// The part of the filter that names the document, whatever its state is.
    pub(super) identity: Document,
    pub(super) upsert: bool,
}

/// The attempts of a write.
pub(super) enum Stage {
    /// Without an upsert, which would mistake a newer holder's document for a missing one, and try
    /// to insert a second one.
    First,
    /// An older holder has changed the document since the miss. The fence is raised by now, so that
    /// cannot happen again.
    Repeat,
    /// The write has missed, and no newer holder has written the document.
    Upsert,
    /// An older holder may have inserted the document at the same moment, so the update is sent
    /// once more without an upsert.
    AfterDuplicate(Error),
}

impl Stage {
    pub(super) fn write_kind(&self) -> WriteKind {
        match self {
            Self::Upsert => WriteKind::Upsert,
            Self::First | Self::Repeat | Self::AfterDuplicate(_) => WriteKind::Other,
        }
    }
}

enum Miss {
    Confirmed,
    /// The filter may match by now.
    Outdated,
}

impl<T: Send + Sync> FencedSession<'_, T> {
    /// Returns the next stage of a write that has matched nothing, or `None` if the miss is final.
    pub(super) async fn after_miss(
        &mut self,
        stage: Stage,
        result: Result<(), Error>,
        target: &Target,
    ) -> Result<Option<Stage>, FenceError> {
        let upsert = target.upsert.then_some(Stage::Upsert);

        match (stage, result) {
            // In a transaction, the duplicate has aborted it, so no further request can succeed.
            (Stage::Upsert, Err(error)) if is_duplicate_key(&error) && !self.is_in_transaction => {
                self.check_stale(&target.identity).await?;
                Ok(Some(Stage::AfterDuplicate(error)))
            }
            (_, Err(error)) => Err(self.failure(error)),
            (Stage::First, Ok(())) => match self.confirm_miss(target).await? {
                Miss::Confirmed => Ok(upsert),
                Miss::Outdated => Ok(Some(Stage::Repeat)),
            },
            (Stage::Repeat, Ok(())) => self.check_stale(&target.identity).await.and(Ok(upsert)),
            (Stage::Upsert, Ok(())) => self.check_stale(&target.identity).await.and(Ok(None)),
            // The duplicate is a document that the filter does not match. The caller gets the
            // driver's error for it, unless a newer holder has written the document by now.
            (Stage::AfterDuplicate(error), Ok(())) => {
                self.check_stale(&target.identity).await.and(Err(error.into()))
            }
        }
    }

    async fn confirm_miss(&mut self, target: &Target) -> Result<Miss, FenceError> {
        let Target { filter, identity, .. } = target;
        if self.is_in_transaction {
            return self.confirm_in_transaction(target).await.and(Ok(Miss::Confirmed));
        }

        // Without conditions, the document is missing and has no fence. A filter that names the
        // fence tests who has written the document, so raising the fence would change its result.
        if identity != filter && !filter::mentions(filter, self.fence.field) {
            if can_negate(filter) {
                let if_unmatched = doc! { "$and": [identity, { "$nor": [filter] }] };
                if self.raise_if(identity, &if_unmatched).await? {
                    return Ok(Miss::Confirmed);
                }
            }

            if self.raise(identity).await? {
                return Ok(Miss::Outdated);
            }
        }

        self.check_stale(identity).await.and(Ok(Miss::Confirmed))
    }

    /// Fails if a newer holder has written the document, even after the transaction's snapshot.
    async fn confirm_in_transaction(&mut self, target: &Target) -> Result<(), FenceError> {
        let Target { filter, identity, .. } = target;

        // The document may exist and only fail the conditions.
        if identity != filter && self.lock_in_transaction(identity).await? {
            return Ok(());
        }

        // Neither check suffices. The snapshot lacks what a newer holder has committed since, and a
        // read outside it lacks the writes of a newer holder that shares this transaction.
        let fence = self.fence;
        let documents = self.collection.clone_with_type();
        let topology = self.session.as_deref().map_or(Topology::Unknown, Topology::of_session);
        let outside = write_lock::find_newer(fence, &documents, identity, topology);
        let (in_snapshot, newer) = join(self.check_stale(identity), outside).await;

        in_snapshot?;
        newer?.map_or(Ok(()), |newer| Err(fence.rejection(&newer)))
    }

    /// Raises a document's fence outside a transaction. Returns `false` if the document is missing,
    /// or a newer holder has written it.
    pub(super) async fn raise(&mut self, identity: &Document) -> Result<bool, FenceError> {
        self.raise_if(identity, identity).await
    }

    async fn raise_if(
        &mut self,
        identity: &Document,
        filter: &Document,
    ) -> Result<bool, FenceError> {
        let lockable = self.fence.if_lockable(filter);
        let raise = || self.collection.update_one(lockable.clone(), self.fence.set());

        let raised = send!(self, identity, WriteKind::Other, raise());
        Ok(raised.map_err(shard_key::explain)?.matched_count > 0)
    }

    /// Fails if the session sees that a newer holder has written the document.
    pub(super) async fn check_stale(&mut self, identity: &Document) -> Result<(), FenceError> {
        // The check is a write that changes nothing, since a read may go to a replica that lags
        // behind. Without an upsert, `$setOnInsert` has no effect.
        let nothing = doc! { "$setOnInsert": { self.fence.field: self.fence.token() } };
        let if_stale = self.fence.if_stale(identity);
        let check = || self.collection.update_one(if_stale.clone(), nothing.clone());
        if send!(self, &if_stale, WriteKind::Other, check())?.matched_count == 0 {
            return Ok(());
        }

        // The write is rejected in any case. This read only chooses the message.
        match self.read(if_stale).await {
            Ok(Some(document)) => Err(self.fence.rejection(&document)),
            Ok(None) | Err(_) => Err(FenceError::stale(self.fence.lock)),
        }
    }
}

/// MongoDB refuses these operators inside `$nor`.
fn can_negate(filter: &Document) -> bool {
    !["$text", "$near", "$nearSphere", "$geoNear"]
        .iter()
        .any(|operator| filter::mentions(filter, operator))
}

pub(super) fn is_duplicate_key(error: &Error) -> bool {
    match error.kind.as_ref() {
        ErrorKind::Write(WriteFailure::WriteError(write)) => write.code == DUPLICATE_KEY,
        ErrorKind::Command(command) => command.code == DUPLICATE_KEY,
        _ => false,
    }
}
