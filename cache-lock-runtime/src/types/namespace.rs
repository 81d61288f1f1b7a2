//! The namespace of a manager, which precedes the name of each of its records.

// Only the command uses the type from outside.
#![cfg_attr(not(feature = "redis"), allow(unreachable_pub))]

#[cfg(any(feature = "redis", test))]
pub(crate) mod records;
#[cfg(test)]
mod tests;

use std::{
    cmp::Ordering,
    hash::{Hash, Hasher},
    sync::Arc,
};

use super::{
    error::LockError,
    key::{KeyBuilder, LockKey},
};
use crate::util::{log, warning};

/// The longest name in bytes.
const MAX_LEN: usize = 128;

/// The text that precedes each key in the store: a name and a colon, or nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespace(Arc<str>);

/// A key with its namespace. The stores take no other, and only [`Namespace::qualify`] makes one, so no
/// request can leave the namespace out. Two are equal if the store has one record for them.
#[derive(Clone, Debug)]
pub(crate) struct StoredKey {
    key: LockKey,
    /// `None` without a namespace.
    name: Option<LockKey>,
}

impl StoredKey {
    /// The key that the user knows, as for the log.
    pub(crate) fn key(&self) -> &LockKey {
        &self.key
    }

    /// The name in the store.
    pub(crate) fn as_str(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.key).as_str()
    }
}

impl PartialEq for StoredKey {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for StoredKey {}

impl PartialOrd for StoredKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for StoredKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl Hash for StoredKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

impl Namespace {
    /// Ignores colons at the end of the name, since other libraries have the user write one.
    pub(crate) fn new(name: &str) -> Self {
        match name {
            "" => Self::default(),
            name => Self(format!("{}:", name.trim_end_matches(':')).into()),
        }
    }

    pub(crate) fn check(&self) -> Result<(), LockError> {
        let limit = if &*self.0 == ":" {
            "it consists only of colons; if it comes from a template, set the template's variables"
        } else if self.0.contains(['{', '}']) {
            "it must not contain braces, which would put all locks into one cluster slot; put a hash tag into a lock's prefix instead"
        } else if self.0.contains(['*', '?', '[', ']', '\\']) {
            "it must not contain `*`, `?`, `[`, `]` or `\\`, which are special in ACL patterns; write a plain name such as `shop:locks`"
        } else if self.0.contains(['\r', '\n']) {
            "it contains a line break; if it comes from a file with Windows line endings, convert that file"
        } else if self.0.len() > MAX_LEN + 1 || !self.0.bytes().all(|byte| byte.is_ascii_graphic())
        {
            "it must have at most 128 printable ASCII characters and no spaces, as in `shop:locks`"
        } else {
            return Ok(());
        };

        Err(LockError::invalid_name("namespace", self.name(), limit))
    }

    /// Warns of a name that looks like a mistake. The name is not corrected, since this manager
    /// would then not exclude the processes that already use it.
    pub(crate) fn warn_if_suspicious(&self) {
        let cause = if self.0.contains(['"', '\'', '`']) {
            "it contains quotes, which a shell would have removed"
        } else if self.0.contains('$') || self.0.matches('%').count() > 1 {
            "it seems to contain a variable that was not expanded"
        } else if self.0.starts_with(':') {
            "it begins with a colon, as after an empty variable"
        } else {
            return;
        };

        log::warn!(
            warning = warning::SUSPICIOUS_INPUT,
            namespace = %self.name().split_inclusive("://").next().unwrap_or_default(),
            "the namespace looks wrong, because {cause}; processes with the intended name are not excluded, so stop all processes before you correct it"
        );
    }

    fn name(&self) -> &str {
        self.0.strip_suffix(':').unwrap_or_default()
    }

    /// The text that precedes each key. It is empty if there is no namespace.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.0
    }

    /// Returns a key as the store has it.
    pub(crate) fn qualify(&self, key: &LockKey) -> StoredKey {
        let qualified = || KeyBuilder::new(&self.0).text(key.as_str()).finish();
        StoredKey { key: key.clone(), name: (!self.0.is_empty()).then(qualified) }
    }

    /// Why a key with a foreign value and no expiry is not released. Unlike a lock, data seldom has
    /// an expiry.
    #[doc(hidden)]
    #[must_use]
    pub fn why_not_released(&self, key: &LockKey) -> String {
        // Inside single quotes, redis-cli knows only this escape.
        let name = self.qualify(key).as_str().replace('\'', "\\'");

        format!(
            "the key holds a value without an expiry that cache-lock has not written, so it is \
             probably data; check the key and its namespace. If it is the leftover lock of another \
             library, connect `redis-cli` to the same server and database, or to each server of a \
             quorum, and run `DEL '{name}'`"
        )
    }

    /// Returns the key of a name in the store, or `None` if the name lies outside the namespace.
    #[must_use]
    pub fn strip(&self, name: &str) -> Option<LockKey> {
        name.strip_prefix(&*self.0).map(LockKey::new)
    }
}
