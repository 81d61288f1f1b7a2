//! Turns the elements of `keys` into the keys of a set.
//!
//! Beside a `prefix`, the expansion calls `cache_lock_keys` on an [`Elements`], in the way of
//! `returns.rs`. Otherwise a `LockKey` would get the advice of [`LockKeyPart`], which is for other types.

use super::{maps::Elements, returns::Accepted};
use crate::{
    api::lock_set::collect_keys,
    types::key::{LockKey, LockKeyPart},
};

/// No type implements it.
#[diagnostic::on_unimplemented(
    message = "a `LockKey` in `keys` has its own prefix",
    label = "remove `prefix` from the attribute"
)]
pub trait NoWholeKeys {}

impl<C: IntoIterator<Item: WholeKey>> Elements<C> {
    /// Causes the error.
    pub fn cache_lock_keys(&self, _prefix: &str, keys: C) -> Vec<LockKey>
    where
        C: NoWholeKeys,
    {
        whole_keys(keys)
    }
}

impl Accepted {
    /// The locks that `keys` names beside a `prefix`.
    pub fn cache_lock_keys<P: LockKeyPart>(
        &self,
        prefix: &str,
        values: impl IntoIterator<Item = P>,
    ) -> Vec<LockKey> {
        collect_keys(values.into_iter().map(|value| LockKey::new(prefix).part(value)))
    }
}

/// An element of `keys` without a `prefix`.
#[diagnostic::on_unimplemented(
    message = "without a `prefix`, `keys` takes `LockKey`s, but this yields `{Self}`",
    label = "add a prefix for all values, as in `prefix = \"seat\"`",
    note = "for locks of several prefixes, build each key, as in `LockKey::new(\"seat\").part(seat)`"
)]
pub trait WholeKey {
    /// Converts the value.
    fn into_key(self) -> LockKey;
}

#[diagnostic::do_not_recommend]
impl WholeKey for LockKey {
    fn into_key(self) -> LockKey {
        self
    }
}

#[diagnostic::do_not_recommend]
impl WholeKey for &LockKey {
    fn into_key(self) -> LockKey {
        self.clone()
    }
}

/// The locks that `keys` names without a `prefix`.
pub fn whole_keys<K: WholeKey>(keys: impl IntoIterator<Item = K>) -> Vec<LockKey> {
    collect_keys(keys.into_iter().map(WholeKey::into_key))
}
