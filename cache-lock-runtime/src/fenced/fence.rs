//! The filters and updates that check and raise a document's fence.

use mongodb::bson::{Document, doc};

use super::FenceError;
use crate::api::guard::LockGuard;

#[derive(Clone, Copy, Debug)]
pub(super) struct Fence<'a> {
    pub(super) lock: &'a LockGuard,
    pub(super) field: &'a str,
}

impl Fence<'_> {
    pub(super) fn token(&self) -> i64 {
        self.lock.token().as_i64()
    }

    /// A document that no newer holder has written matches one of these filters.
    fn not_newer(&self) -> Vec<Document> {
        vec![doc! { self.field: { "$lte": self.token() } }, doc! { self.field: null }]
    }

    pub(super) fn unless_stale(&self, filter: &Document) -> Document {
        // Beside the filter and not in it, as that may have the same operators and the fence's field.
        doc! { "$and": [filter.clone(), { "$or": self.not_newer() }] }
    }

    pub(super) fn raise(&self, mut update: Document) -> Result<Document, FenceError> {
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

    /// Matches the document of a filter if a newer holder has written it.
    pub(super) fn if_stale(&self, filter: &Document) -> Document {
        // The newer holder may have changed all fields but the `_id`.
        let mut which = filter.get("_id").map_or_else(|| filter.clone(), |id| doc! { "_id": id });
        which.remove(self.field);
        doc! { "$and": [which, { "$nor": self.not_newer() }] }
    }
}
