//! Finds the equalities in a user's filter.

use std::sync::Once;

use mongodb::{
    Collection,
    bson::{Bson, Document, doc},
};

use crate::util::{log, warning};

/// Returns the value that a filter requires of a field, at its top or inside `$and`.
pub(super) fn required<'f>(filter: &'f Document, field: &str) -> Option<&'f Bson> {
    if let Some(value) = filter.get(field).and_then(required_value) {
        return Some(value);
    }

    let parts = filter.get_array("$and").ok()?;
    parts.iter().filter_map(Bson::as_document).find_map(|part| required(part, field))
}

/// The condition that only this value meets.
pub(super) fn equal_to(value: &Bson) -> Bson {
    if is_literal(value) { value.clone() } else { doc! { "$eq": value }.into() }
}

/// The only value that meets a field's condition.
fn required_value(condition: &Bson) -> Option<&Bson> {
    if is_literal(condition) {
        return Some(condition);
    }

    let operators = condition.as_document()?;
    match operators.get_array("$in").map(Vec::as_slice) {
        Ok([only]) if is_literal(only) => Some(only),
        _ => operators.get("$eq"),
    }
}

fn is_literal(condition: &Bson) -> bool {
    match condition {
        // A DBRef is a value, although its fields look like operators.
        Bson::Document(fields) if fields.contains_key("$ref") => true,
        Bson::Document(fields) => !fields.keys().any(|name| name.starts_with('$')),
        Bson::RegularExpression(_) => false,
        _ => true,
    }
}

/// Whether the filter has the form of a unique key. Any other may match another lock's document.
pub(super) fn is_key(filter: &Document) -> bool {
    !filter.is_empty() && has_only_equalities(filter)
}

fn has_only_equalities(filter: &Document) -> bool {
    filter.iter().all(|(name, condition)| match (name.as_str(), condition) {
        ("$and", Bson::Array(parts)) => {
            parts.iter().filter_map(Bson::as_document).all(has_only_equalities)
        }
        ("$comment", _) => true,
        _ => !name.starts_with('$') && required_value(condition).is_some(),
    })
}

/// Warns once per process if a document is identified by more than equalities. The filter's values
/// may be secret, so they are not logged.
pub(super) fn warn_of_conditions<T: Send + Sync>(identity: &Document, collection: &Collection<T>) {
    static WARNING: Once = Once::new();

    if has_only_equalities(identity) {
        return;
    }

    WARNING.call_once(|| {
        log::warn!(
            warning = warning::SUSPICIOUS_INPUT,
            collection = %collection.namespace(),
            "the filter of a fenced write has a condition but no equality on `_id`, so a stale \
             holder may find no document instead of getting `Stale`; add the document's `_id`"
        );
    });
}
