//! Describes an error of `serde_json` without the data that caused it.

use serde_json::error::Category;

/// The kind and position of an error. Its own text may quote a value, which may be a secret.
pub(crate) fn describe(error: &serde_json::Error) -> String {
    let kind = match error.classify() {
        Category::Data => "a data error",
        Category::Syntax => "a syntax error",
        Category::Eof => "an unexpected end",
        Category::Io => "an I/O error",
    };

    // An error of serialization has no position.
    match error.line() {
        0 => kind.to_owned(),
        line => format!("{kind} at line {line}, column {}", error.column()),
    }
}
