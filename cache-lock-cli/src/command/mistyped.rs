//! Explains why a key that names no held lock may not be the one that the operator means.

use cache_lock::private::records::Namespace;

pub(super) fn explanation(key: &str, namespace: &Namespace) -> Option<String> {
    let inner = key.strip_prefix(namespace.prefix()).filter(|inner| inner.len() < key.len());
    let meant = inner.unwrap_or(key);

    if meant.contains(['*', '?', '[']) {
        return Some(format!(
            "a pattern is not expanded; list the locks with `cache-lock ls {}`, and name each of them",
            quoted(meant)
        ));
    }

    inner.map(|inner| {
        format!("the namespace is doubled, since it precedes each key; write {}", quoted(inner))
    })
}

/// Quotes a word for a shell.
fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
