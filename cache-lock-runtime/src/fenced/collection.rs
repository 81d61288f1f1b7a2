//! Fenced writes to MongoDB.

use std::fmt;

use bson_2 as bson;
use mongodb::{
    Collection,
    bson::{Document, doc},
    error::{ErrorKind, WriteFailure},
    options::ReturnDocument,
};
use serde::{Serialize, de::DeserializeOwned};

use super::FenceError;
use crate::api::guard::LockGuard;

const DUPLICATE_KEY: i32 = 11000;

impl LockGuard {
    /// Wraps a collection so that a write is rejected if a newer holder of the lock has written the
    /// document.
    #[must_use]
    pub fn fenced<'a, T>(&'a self, collection: &'a Collection<T>) -> FencedCollection<'a, T>
    where
        T: Send + Sync,
    {
        FencedCollection { lock: self, collection, field: "fence" }
    }
}

/// A MongoDB collection that rejects the writes of a stale holder, returned by
/// [`LockGuard::fenced`].
///
/// A document's fence is a field that stores the greatest [token](crate::FencingToken) that has
/// written the document. Each write atomically checks that the fence is not greater than the
/// holder's token, and raises the fence to that token. A document without the field accepts any
/// token.
///
/// ```
/// use cache_lock::{FenceError, LockGuard};
/// use mongodb::{Collection, bson::{Document, doc}};
///
/// /// Sells one item. Returns `false` if none is left.
/// async fn sell(lock: &LockGuard, items: &Collection<Document>) -> Result<bool, FenceError> {
///     let items = lock.fenced(items);
///     // The first write raises the fence. From here on, older holders are rejected.
///     let Some(item) = items.find_one_and_update(doc! { "_id": 7 }, doc! {}).await? else {
///         return Ok(false);
///     };
///     let stock = item.get_i32("stock").unwrap_or(0);
///     if stock < 1 {
///         return Ok(false);
///     }
///     items.update_one(doc! { "_id": 7 }, doc! { "$set": { "stock": stock - 1 } }).await
/// }
/// ```
///
/// # Rules
/// - **Base decisions on what [`find_one_and_update`](Self::find_one_and_update) returns**, not on
///   an earlier read. An older holder may write after that read.
/// - **Filter by `_id`**, or by another unique field that never changes. A filter that matches
///   several documents skips the one that a newer holder has written, and updates another.
/// - **Protect each document with one lock.** Tokens of different keys are not ordered, so the
///   fence would reject the wrong holder.
/// - **Fence every write.** Replacing the document by other means removes the fence field.
/// - **A missing document has no fence.** After [`delete_one`](Self::delete_one), an older holder
///   can insert the document again. If that is harmful, mark the document as deleted instead.
/// - **Use `WriteConcern::majority()`.** Otherwise a MongoDB failover may roll back the fence.
///
/// # Lost locks
/// A write is sent even if the lock is lost, and only the fence decides whether it succeeds.
/// Checking the lease would not be enough, because the lease may expire while the write is in
/// flight. A body with `on_lost = "finish"` can therefore finish if no newer holder has written.
///
/// # Errors
/// [`FenceError::Stale`] if a newer holder has written the document. A missing document is not an
/// error: the methods return `None` or `false`. When a write matches no document, they send a
/// second request to distinguish these two cases.
///
/// # Cancel safety
/// If a write is cancelled or fails with [`FenceError::MongoDb`], it may have been applied. Retry
/// it only if it is idempotent: `$set` is, and `$inc` is not. The driver's own retries apply a
/// write only once.
pub struct FencedCollection<'a, T: Send + Sync> {
    lock: &'a LockGuard,
    collection: &'a Collection<T>,
    field: &'a str,
}

impl<'a, T: Send + Sync> FencedCollection<'a, T> {
    /// Sets the name of the fence field.
    ///
    /// The field must be numeric, and nothing else may write it. If it has another type, every
    /// write is rejected as stale. Default: `fence`.
    #[must_use]
    pub fn field(self, name: &'a str) -> Self {
        Self { field: name, ..self }
    }

    /// Updates a document and returns the updated document.
    ///
    /// Use it as the first write after acquiring the lock. The update `doc! {}` only raises the
    /// fence.
    ///
    /// # Errors
    /// The [collection's errors](Self#errors), and [`FenceError::Unfenceable`] as for
    /// [`update_one`](Self::update_one).
    ///
    /// # Cancel safety
    /// See the [collection](Self#cancel-safety).
    pub async fn find_one_and_update(
        &self,
        filter: Document,
        update: Document,
    ) -> Result<Option<T>, FenceError>
    where
        T: DeserializeOwned,
    {
        let update = self.raise(update)?;
        let found = self.collection.find_one_and_update(self.unless_stale(&filter), update);
        let found = found.return_document(ReturnDocument::After).await?;
        if found.is_none() {
            self.check_stale(filter).await?;
        }
        Ok(found)
    }

    /// Updates a document, and returns whether the filter matched one.
    ///
    /// Pipeline updates are not supported. Fence them yourself with [`LockGuard::token`].
    ///
    /// # Errors
    /// The [collection's errors](Self#errors), and [`FenceError::Unfenceable`] for a replacement or
    /// an update that writes the fence field.
    ///
    /// # Cancel safety
    /// See the [collection](Self#cancel-safety).
    pub async fn update_one(&self, filter: Document, update: Document) -> Result<bool, FenceError> {
        let update = self.raise(update)?;
        let updated = self.collection.update_one(self.unless_stale(&filter), update).await?;
        if updated.matched_count == 0 {
            self.check_stale(filter).await?;
        }
        Ok(updated.matched_count > 0)
    }

    /// Inserts a document with the holder's token as its fence.
    ///
    /// It returns `false` if a document with the same `_id`, or the same value in another unique
    /// index, exists. If none exists, even a stale holder's insert succeeds, because there is no
    /// fence to check.
    ///
    /// # Errors
    /// The [collection's errors](Self#errors), and [`FenceError::Unfenceable`] if the document has
    /// no `_id` or the fence field is nested.
    ///
    /// # Cancel safety
    /// See the [collection](Self#cancel-safety). Retrying an insert does not create a second
    /// document.
    pub async fn insert_one(&self, document: &T) -> Result<bool, FenceError>
    where
        T: Serialize,
    {
        if self.field.contains('.') {
            let problem = "the fence field is nested in another field; use a top-level field";
            return Err(FenceError::unfenceable(problem));
        }
        let mut document = to_document(document)?;
        let Some(id) = document.get("_id").cloned() else {
            let problem =
                "the document has no `_id`; set an `_id` that is the same for every holder";
            return Err(FenceError::unfenceable(problem));
        };
        document.insert(self.field, self.token());
        match self.collection.clone_with_type().insert_one(document).await {
            Ok(_) => Ok(true),
            Err(error) if is_duplicate_key(&error) => {
                self.check_stale(doc! { "_id": id }).await?;
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes a document together with its fence, and returns whether the filter matched one.
    ///
    /// # Errors
    /// The [collection's errors](Self#errors).
    ///
    /// # Cancel safety
    /// See the [collection](Self#cancel-safety).
    pub async fn delete_one(&self, filter: Document) -> Result<bool, FenceError> {
        let deleted = self.collection.delete_one(self.unless_stale(&filter)).await?;
        if deleted.deleted_count == 0 {
            self.check_stale(filter).await?;
        }
        Ok(deleted.deleted_count > 0)
    }

    fn token(&self) -> i64 {
        self.lock.token().as_i64()
    }

    /// What holds for a document that no newer holder has written: one of these.
    fn not_newer(&self) -> Vec<Document> {
        vec![doc! { self.field: { "$lte": self.token() } }, doc! { self.field: null }]
    }

    fn unless_stale(&self, filter: &Document) -> Document {
        // Beside the filter and not in it, as that may have the same operators and the fence's field.
        doc! { "$and": [filter.clone(), { "$or": self.not_newer() }] }
    }

    fn raise(&self, mut update: Document) -> Result<Document, FenceError> {
        for (operator, fields) in &update {
            let fields = fields.as_document().filter(|_| operator.starts_with('$'));
            let Some(fields) = fields else {
                let problem =
                    "a replacement would remove the fence field; update the fields with `$set`";
                return Err(FenceError::unfenceable(problem));
            };
            if fields.contains_key(self.field) {
                let problem = "the update writes the fence field; leave that field out";
                return Err(FenceError::unfenceable(problem));
            }
        }
        match update.get_document_mut("$set") {
            Ok(set) => set.insert(self.field, self.token()),
            Err(_) => update.insert("$set", doc! { self.field: self.token() }),
        };
        Ok(update)
    }

    /// After a write that has found no document: fails if a newer holder has written it.
    async fn check_stale(&self, mut filter: Document) -> Result<(), FenceError> {
        // The newer holder may have changed all fields but the `_id`.
        let which = match filter.remove("_id") {
            Some(id) => doc! { "_id": id },
            None => {
                filter.remove(self.field);
                filter
            }
        };
        let newer = doc! { "$and": [which, { "$nor": self.not_newer() }] };
        // A write that changes nothing, since a read may go to a replica that lags behind.
        let nothing = doc! { "$max": { self.field: self.token() } };
        if self.collection.update_one(newer, nothing).await?.matched_count == 0 {
            return Ok(());
        }
        Err(FenceError::stale(self.lock))
    }
}

/// Omits the collection's documents, which may contain secrets.
impl<T: Send + Sync> fmt::Debug for FencedCollection<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FencedCollection")
            .field("lock", self.lock)
            .field("collection", &self.collection.namespace())
            .field("field", &self.field)
            .finish()
    }
}

/// The document as the driver's `insert_one` writes it. The driver's own bson is version 2 or 3, whose functions differ
/// in their names; both read these bytes.
fn to_document<T: Serialize>(value: &T) -> Result<Document, FenceError> {
    let bytes = bson::to_vec(value).map_err(FenceError::unfenceable)?;
    Document::from_reader(bytes.as_slice()).map_err(FenceError::unfenceable)
}

fn is_duplicate_key(error: &mongodb::error::Error) -> bool {
    matches!(
        error.kind.as_ref(),
        ErrorKind::Write(WriteFailure::WriteError(write)) if write.code == DUPLICATE_KEY
    )
}
