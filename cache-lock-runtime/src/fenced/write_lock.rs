//! The requests that make a fenced write in a transaction conflict with a newer holder's.
//!
//! A transaction checks the fence in its snapshot, which may be out of date. MongoDB notices that
//! only if the transaction changes the document: an update that changes nothing takes no write
//! lock, and conflicts with nothing.
//!
//! A write that raises the fence is such a change. If the fence already equals the token, one
//! request sets it to the token plus 1, and a second one sets it back. The fence is the only field
//! that a schema is known to allow. This is safe only in a transaction, where no other holder can
//! write between the two requests.

use std::{io, time::Duration};

use mongodb::{
    ClientSession, Collection,
    bson::Document,
    error::{ErrorKind, Result},
    options::{ReadConcern, ReadPreference, ReturnDocument},
};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{fence::Fence, topology::Topology};

/// With less, a pool that is only busy fails the write. With more, transactions that wait for each
/// other's connections block their documents for longer.
const SECOND_CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// A session with an open transaction.
pub(super) struct Transaction<'a, T: Send + Sync> {
    pub(super) fence: Fence<'a>,
    pub(super) collection: &'a Collection<T>,
    pub(super) session: &'a mut ClientSession,
}

/// Whether a session has an open transaction. The driver reveals this only by refusing to start
/// another one.
///
/// It sends no request, since a transaction reaches the server only with its first operation.
pub(super) async fn is_open(session: &mut ClientSession) -> Result<bool> {
    let Err(error) = session.start_transaction().await else {
        session.abort_transaction().await?;
        return Ok(false);
    };

    match error.kind.as_ref() {
        ErrorKind::Transaction { message, .. } if message.contains("in progress") => Ok(true),
        // The server or the options of the session do not support transactions.
        ErrorKind::Transaction { message, .. } if message.contains("not support") => Ok(false),
        // Either guess would be unsafe.
        _ => Err(error),
    }
}

/// Returns the document of an identity if a newer holder has committed it, even after the snapshot of
/// a transaction.
pub(super) async fn find_newer(
    fence: Fence<'_>,
    documents: &Collection<Document>,
    identity: &Document,
    topology: Topology,
) -> Result<Option<Document>> {
    // A read, since a write outside the transaction could wait for the transaction.
    let find = documents.find_one(fence.if_stale(identity)).projection(fence.projection());
    let find = find.selection_criteria(ReadPreference::Primary.into());
    let find = find.read_concern(ReadConcern::local());

    if topology != Topology::LoadBalanced {
        return find.await;
    }

    // Every connection may be pinned to a transaction that is waiting here.
    let Ok(found) = timeout(SECOND_CONNECTION_TIMEOUT, find).await else {
        let problem = "cache-lock: a fenced write of a missing document timed out; with \
                       `loadBalanced=true` it needs a second connection, so set `maxPoolSize` \
                       above the number of concurrent transactions";
        return Err(io::Error::new(io::ErrorKind::TimedOut, problem).into());
    };
    found
}

impl<T: Send + Sync> Transaction<'_, T> {
    /// Applies an update that [raises](Fence::raise) the fence, and takes the document's write
    /// lock.
    pub(super) async fn find_one_and_update(
        &mut self,
        filter: &Document,
        update: &Document,
    ) -> Result<Option<T>>
    where
        T: DeserializeOwned,
    {
        // The reply does not say whether the document has changed, so the filter has to ensure it.
        let raised = self.update(self.fence.if_older(filter), update.clone()).await?;
        if raised.is_some() {
            return Ok(raised);
        }

        // The update may change the shard key, and the next request needs the new one.
        let documents = self.collection.clone_with_type::<Document>();
        let overshot = documents
            .find_one_and_update(self.fence.if_own(filter), self.fence.overshoot(update.clone()))
            .projection(self.fence.shard_key.projection())
            .return_document(ReturnDocument::After);
        let Some(overshot) = overshot.session(&mut *self.session).await? else { return Ok(None) };

        self.update(self.fence.if_overshot(&overshot), self.fence.set()).await
    }

    /// Takes the write lock of a document and raises its fence. Returns `false` if the filter
    /// matches no document, or one that a newer holder has written.
    pub(super) async fn lock(&mut self, filter: &Document) -> Result<bool> {
        let documents = self.collection.clone_with_type::<Document>();
        let changed = documents
            .find_one_and_update(self.fence.if_lockable(filter), self.fence.change())
            .projection(self.fence.projection())
            .return_document(ReturnDocument::After);
        let Some(changed) = changed.session(&mut *self.session).await? else { return Ok(false) };

        if !self.fence.is_raised(&changed) {
            let restore = documents.update_one(self.fence.if_overshot(&changed), self.fence.set());
            restore.session(&mut *self.session).await?;
        }

        Ok(true)
    }

    async fn update(&mut self, filter: Document, update: Document) -> Result<Option<T>>
    where
        T: DeserializeOwned,
    {
        let update = self.collection.find_one_and_update(filter, update);
        update.return_document(ReturnDocument::After).session(&mut *self.session).await
    }
}
