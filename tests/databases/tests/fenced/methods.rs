//! Each fenced method behind one signature, for tests that try them all.

use cache_lock::{FenceError, FencedCollection, LockGuard};
use mongodb::{
    Database,
    bson::{Document, doc},
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Method {
    FindForUpdate,
    FindAndUpdate,
    Update,
    Upsert,
    Insert,
    Delete,
}

/// The collection and the session have the same methods, but no common trait.
macro_rules! send {
    ($method:expr, $writer:expr, $filter:expr) => {{
        let filter = $filter.clone();
        let sale = doc! { "$inc": { "sold": 1 } };

        match $method {
            Method::FindForUpdate => $writer.find_for_update(filter).await?.is_some(),
            Method::FindAndUpdate => $writer.find_one_and_update(filter, sale).await?.is_some(),
            Method::Update | Method::Upsert => $writer.update_one(filter, sale).await?,
            Method::Insert => $writer.insert_one(&filter).await?,
            Method::Delete => $writer.delete_one(filter).await?,
        }
    }};
}

impl Method {
    pub(crate) const ALL: [Self; 6] = [
        Self::FindForUpdate,
        Self::FindAndUpdate,
        Self::Update,
        Self::Upsert,
        Self::Insert,
        Self::Delete,
    ];

    pub(crate) fn inserts(self) -> bool {
        matches!(self, Self::Upsert | Self::Insert)
    }

    /// Returns whether it has written. An update adds 1 to `sold`, and an insert stores the filter.
    pub(crate) async fn send(
        self,
        items: FencedCollection<'_, Document>,
        filter: &Document,
    ) -> Result<bool, FenceError> {
        let items = items.upsert(self == Self::Upsert);
        Ok(send!(self, items, filter))
    }

    /// Like [`send`](Self::send), but in a transaction.
    pub(crate) async fn commit(
        self,
        lock: &LockGuard,
        db: &Database,
        items: FencedCollection<'_, Document>,
        filter: &Document,
    ) -> Result<bool, FenceError> {
        let items = items.upsert(self == Self::Upsert);
        lock.transaction(db, async |session| Ok(send!(self, items.session(session), filter))).await
    }
}
