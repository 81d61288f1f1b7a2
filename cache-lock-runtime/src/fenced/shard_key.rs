//! The filters by which our own requests find a document and its shard.
//!
//! A write that matches nothing may be stale, since a newer holder may have changed any field of
//! its document. Only a unique key and the shard key still find that document.

use mongodb::{
    bson::{Bson, Document},
    error::{Error, ErrorKind, WriteFailure},
};

use super::{filter, path};

const SHARD_KEY_NOT_FOUND: i32 = 61;

/// The fields whose equalities all requests keep.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardKey<'a> {
    fields: &'a [&'a str],
    /// A unique key that lists `_id`. Its other fields keep a request from another owner's document.
    beside_id: &'a [&'a str],
}

impl<'a> ShardKey<'a> {
    pub(super) fn new(fields: &'a [&'a str], unique_key: &'a [&'a str]) -> Self {
        Self { fields, beside_id: if unique_key.contains(&"_id") { unique_key } else { &[] } }
    }

    fn fields(self) -> impl Iterator<Item = &'a str> {
        self.fields.iter().chain(self.beside_id).copied()
    }

    /// Keeps only a filter's equalities on a unique key and the shard key, if it requires a value for
    /// each field of that key.
    pub(super) fn identity_in(self, filter: &Document, key: &[&str]) -> Option<Document> {
        if key.is_empty() {
            return None;
        }

        let mut identity = Document::new();
        for &field in key {
            identity.insert(field, filter::equal_to(filter::required(filter, field)?));
        }

        for field in self.fields() {
            if let Some(value) = filter::required(filter, field) {
                identity.insert(field, filter::equal_to(value));
            }
        }

        Some(identity)
    }

    /// Matches a document that has at least the fields of the [`projection`](Self::projection).
    pub(super) fn identity_of(self, document: &Document) -> Document {
        let mut identity = Document::new();

        for field in ["_id"].into_iter().chain(self.fields()) {
            // No real shard key leads through an array, and a null might not match there.
            if !path::crosses_array(document, field) {
                let value = path::value_at(document, field).unwrap_or(&Bson::Null);
                identity.insert(field, filter::equal_to(value));
            }
        }

        identity
    }

    pub(super) fn projection(self) -> Document {
        let fields = ["_id"].into_iter().chain(self.fields());
        fields.map(|field| (path::root(field).to_owned(), Bson::Int32(1))).collect()
    }
}

/// Adds the remedy if the server misses the shard key. The error keeps its code and its labels.
pub(super) fn explain(mut error: Error) -> Error {
    let (code, message) = match &mut *error.kind {
        ErrorKind::Command(refusal) => (refusal.code, &mut refusal.message),
        ErrorKind::Write(WriteFailure::WriteError(refusal)) => (refusal.code, &mut refusal.message),
        _ => return error,
    };

    if code == SHARD_KEY_NOT_FOUND {
        message.push_str(
            "; cache-lock: give the filter an equality on each field of the shard key, and name \
             those fields with `lock.fenced(..).shard_key(&[..])`",
        );
    }

    error
}
