//! Rejects the entries of a standard map as `keys`, at compile time, in the way of `returns.rs`.

use std::{
    collections::{BTreeMap, HashMap, btree_map, hash_map},
    iter::Filter,
    marker::PhantomData,
    ops::Deref,
};

use super::returns::Accepted;

/// Stands for the value of `keys`.
pub fn elements_of<C>(_: &C) -> Elements<C> {
    Elements(PhantomData)
}

/// Stands for the collection `C`.
#[derive(Debug)]
pub struct Elements<C>(PhantomData<C>);

/// A map, or an iterator over its entries.
pub trait Entries {}

impl<K, V, S> Entries for HashMap<K, V, S> {}
impl<K, V> Entries for hash_map::Iter<'_, K, V> {}
impl<K, V> Entries for hash_map::IntoIter<K, V> {}
impl<K, V> Entries for BTreeMap<K, V> {}
impl<K, V> Entries for btree_map::Iter<'_, K, V> {}
impl<K, V> Entries for btree_map::IntoIter<K, V> {}
impl<M: Entries> Entries for &M {}
impl<M: Entries> Entries for &mut M {}
impl<M: Entries, P> Entries for Filter<M, P> {}

/// No type implements it.
#[diagnostic::on_unimplemented(
    message = "`keys` is a map, so each value would be a part of its lock's key, and calls with different values would not exclude each other",
    label = "lock only the map's keys, as in `keys = order.lines.keys()`",
    note = "if you change the key, old and new processes do not exclude each other, so stop the old ones first",
    note = "to keep the present locks, add `allow(map_entries)` to the attribute"
)]
pub trait NoMap {}

// Without the argument, rustc would suggest calling the method of `Accepted`.
impl<C: Entries> Elements<C> {
    /// Causes the error.
    pub fn cache_lock_no_map(&self, _keys: &C)
    where
        C: NoMap,
    {
    }
}

impl Accepted {
    /// Does nothing.
    pub fn cache_lock_no_map<C>(&self, _keys: &C) {}
}

impl<C> Deref for Elements<C> {
    type Target = Accepted;

    fn deref(&self) -> &Accepted {
        &Accepted
    }
}
