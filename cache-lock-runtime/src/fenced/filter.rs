//! Finds the equalities in a user's filter.

use mongodb::bson::{Bson, Document, doc};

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

/// Whether a filter names a field or an operator at any depth, also as a path in `$expr`.
pub(super) fn mentions(filter: &Document, name: &str) -> bool {
    filter.iter().any(|(key, value)| key == name || value_mentions(value, name))
}

fn value_mentions(value: &Bson, name: &str) -> bool {
    match value {
        Bson::Document(inner) => mentions(inner, name),
        Bson::Array(values) => values.iter().any(|value| value_mentions(value, name)),
        Bson::String(path) => path.strip_prefix('$') == Some(name),
        _ => false,
    }
}
