//! Finds callers that acquire two locks in opposite orders: each may hold the lock that the other
//! one waits for.
//!
//! Keys that differ only in their last part form a group. Two nestings conflict if they take the
//! same two groups in opposite orders. Within a group, integers are compared by value, as programs
//! sort them. A set takes its locks in text order, in which `account:10` comes before `account:9`.
//! So once two prefixes have been locked as a set, their nestings are compared in text order too.
//!
//! An `exact_key` belongs to no group, since its text follows another program's scheme.

use std::{cmp::Ordering, collections::HashMap};

use crate::{
    types::key::LockKey,
    util::{escaped::Escaped, log, mutex::Mutex, warn_once::WarnOnce},
};

/// Pairs beyond this number are not remembered, as keys with many parts make many groups.
const MAX_PAIRS: usize = 1024;
/// The most keys that stand for a set in the check: the first and the last of each prefix.
const MAX_SAMPLES: usize = 16;
/// Of the locks that enclose a nesting, only this many outermost and this many innermost ones are
/// compared. More slow a deep nesting down. Fewer may overlook the lock that makes two orders safe,
/// which causes a false alarm.
const MAX_AROUND: usize = 8;

const ADVICE: &str = "two callers may wait for each other until their timeouts; acquire both locks \
                      at once with `keys` or `acquire_all`, or nest them in the same order \
                      everywhere. Sets lock in string order (`a:10` before `a:9`), so use that \
                      order for keys that are also locked as a set. This is a false alarm if the \
                      nestings follow an order that the keys do not show, as when a parent in a \
                      tree is always locked before its child";

/// The orders that a manager has seen.
#[derive(Debug)]
pub(crate) struct LockOrder {
    /// Panics instead of warning.
    strict: bool,
    tables: Mutex<Tables>,
    full_table_warning: WarnOnce,
}

#[derive(Debug, Default)]
struct Tables {
    /// By groups, in numeric order.
    groups: Table,
    /// By prefixes, in text order. The first ascending sighting of a pair is that of a set.
    prefixes: Table,
}

#[derive(Debug, Default)]
struct Table(HashMap<Pair, Sightings>);

/// Two groups or prefixes, the lesser one first.
type Pair = (Box<str>, Box<str>);

#[derive(Debug, Default)]
struct Sightings {
    ascending: Option<Sighting>,
    descending: Option<Sighting>,
    is_reported: bool,
}

/// A caller that holds `outer` and waits for `inner`.
#[derive(Clone, Copy)]
struct Nesting<'a> {
    outer: &'a LockKey,
    inner: &'a LockKey,
    /// The locks that enclose both, the outermost first.
    around: &'a [LockKey],
}

/// A nesting as the tables remember it.
#[derive(Debug)]
struct Sighting {
    outer: LockKey,
    inner: LockKey,
    around: Box<[LockKey]>,
}

/// A nesting, and the outer and inner lock of an earlier one in the opposite order.
type Conflict<'a> = (Nesting<'a>, LockKey, LockKey);

impl LockOrder {
    pub(crate) fn new(strict: bool) -> Self {
        Self { strict, tables: Mutex::default(), full_table_warning: WarnOnce::default() }
    }

    /// Records that a caller waits for the sorted `keys` while it holds `held`, outermost first.
    /// Takes linear time in the number of locks.
    ///
    /// # Panics
    /// In strict mode, if another caller takes two of the locks in the opposite order.
    pub(crate) fn check(&self, held: &[LockKey], keys: &[LockKey]) {
        let (conflicts, is_full) = self.record(held, keys);
        if is_full {
            self.warn_of_full_table();
        }

        for (Nesting { outer, inner, .. }, first, then) in conflicts {
            let [outer, inner, first, then] = [outer, inner, &first, &then].map(Escaped);
            assert!(
                !self.strict,
                "lock `{inner}` is acquired inside `{outer}`, and `{then}` inside `{first}`: {ADVICE}"
            );
            log::warn!(%outer, %inner, %first, %then, "locks are acquired in two orders: {ADVICE}");
        }
    }

    fn warn_of_full_table(&self) {
        if self.full_table_warning.admit() {
            log::warn!(
                pairs = MAX_PAIRS,
                "the lock order table is full, so possible deadlocks between further keys are not reported"
            );
        }
    }

    /// Returns the conflicts that are to be reported, and whether a table is full.
    fn record<'a>(&self, held: &'a [LockKey], keys: &'a [LockKey]) -> (Vec<Conflict<'a>>, bool) {
        let samples = samples(keys);
        let mut conflicts = Vec::new();
        let Tables { groups, prefixes } = &mut *self.tables.lock();
        let mut add = |table: &mut Table, pair, is_ascending, nesting| {
            if let Some((outer, inner)) = table.add(pair, is_ascending, nesting, self.strict) {
                conflicts.push((nesting, outer, inner));
            }
        };

        for (place, &inner) in samples.iter().enumerate() {
            for &outer in &samples[..place] {
                let nesting = Nesting { outer, inner, around: held };
                add(prefixes, nesting.pair(prefix), true, nesting);
            }

            for (depth, outer) in held.iter().enumerate().filter(|(_, key)| !key.is_exact()) {
                let nesting = Nesting { outer, inner, around: &held[..depth] };
                let pair = nesting.pair(prefix);
                let has_set = prefixes.0.get(&pair).is_some_and(|seen| seen.ascending.is_some());

                // A set that comes later conflicts with a descending nesting.
                if has_set || outer > inner {
                    add(prefixes, pair, outer < inner, nesting);
                }
                if !has_set {
                    let is_ascending = compare_numerically(outer, inner).is_lt();
                    add(groups, nesting.pair(LockKey::group), is_ascending, nesting);
                }
            }
        }

        (conflicts, groups.is_full() || prefixes.is_full())
    }
}

impl Table {
    fn is_full(&self) -> bool {
        self.0.len() >= MAX_PAIRS
    }

    /// Records a nesting. Returns the locks of an earlier one that conflicts with it, but only once
    /// per pair unless `repeats` is set.
    fn add(
        &mut self,
        pair: Pair,
        is_ascending: bool,
        nesting: Nesting<'_>,
        repeats: bool,
    ) -> Option<(LockKey, LockKey)> {
        let seen =
            if self.is_full() { self.0.get_mut(&pair)? } else { self.0.entry(pair).or_default() };
        let (same, opposite) = match is_ascending {
            true => (&mut seen.ascending, &seen.descending),
            false => (&mut seen.descending, &seen.ascending),
        };

        // The fewer locks enclose a nesting, the more others it conflicts with.
        if same.as_ref().is_none_or(|same| nesting.around.len() < same.around.len()) {
            *same = Some(Sighting {
                outer: nesting.outer.clone(),
                inner: nesting.inner.clone(),
                around: nesting.gates().cloned().collect(),
            });
        }

        let opposite = opposite.as_ref()?;
        if seen.is_reported && !repeats {
            return None;
        }
        // A lock that encloses both nestings admits one caller at a time, so they cannot deadlock.
        if nesting.gates().any(|gate| opposite.around.contains(gate)) {
            return None;
        }

        seen.is_reported = true;
        Some((opposite.outer.clone(), opposite.inner.clone()))
    }
}

impl<'a> Nesting<'a> {
    fn pair(&self, name: fn(&LockKey) -> &str) -> Pair {
        let outer = name(self.outer);
        let inner = name(self.inner);
        (outer.min(inner).into(), outer.max(inner).into())
    }

    /// The enclosing locks that are compared.
    fn gates(&self) -> impl Iterator<Item = &'a LockKey> {
        let (outermost, rest) = self.around.split_at(self.around.len().min(MAX_AROUND));
        outermost.iter().chain(rest.iter().rev().take(MAX_AROUND))
    }
}

fn samples(keys: &[LockKey]) -> Vec<&LockKey> {
    let runs = keys.chunk_by(|one, next| prefix(one) == prefix(next));
    let ends = runs.flat_map(|run| run.iter().take(1).chain(run.iter().skip(1).next_back()));
    ends.filter(|key| !key.is_exact()).take(MAX_SAMPLES).collect()
}

/// A key built from a single string declares no prefix. Its prefix then ends before the first later
/// part with a digit, which is probably an ID, or else before the last part.
fn prefix(key: &LockKey) -> &str {
    if let Some(declared) = key.declared_prefix() {
        return declared;
    }

    let group = key.group();
    let Some(colon) = group.find(':') else { return group };
    let Some(offset) = group[colon..].find(|c: char| c.is_ascii_digit()) else { return group };

    let before_digit = &group[..colon + offset];
    before_digit.rsplit_once(':').map_or(group, |(prefix, _)| prefix)
}

fn compare_numerically(one: &LockKey, other: &LockKey) -> Ordering {
    let number = |key: &LockKey| {
        let last_part = key.as_str()[key.group().len()..].trim_start_matches(':');
        last_part.parse::<u128>().ok()
    };

    one.group().cmp(other.group()).then_with(|| match (number(one), number(other)) {
        (Some(one), Some(other)) => one.cmp(&other),
        _ => one.cmp(other),
    })
}

#[cfg(test)]
mod tests;
