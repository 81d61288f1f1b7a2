//! Maps key prefixes to label values. The number of values is bounded, whatever the keys are.

use std::{
    collections::BTreeSet,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use crate::types::key::LockKey;

/// The number of prefixes per manager that get their own label value, and so their own time series.
/// All further ones share [`OTHER`].
const MOST: usize = 100;
/// The keys of `exact_key` may all begin differently, so they have a limit of their own. Otherwise
/// they would crowd out the other prefixes.
const MOST_EXACT: usize = 20;
const OTHER: &str = "other";

/// More than twice the sum of the limits, so that probing ends quickly.
const PLACES: usize = 256;

/// A prefix, as its index in [`Prefixes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Prefix(usize);

/// A value for each prefix. It is read for each lock, so a look-up takes no lock and allocates
/// nothing. Prefixes are added and never removed.
#[derive(Debug)]
pub(super) struct Prefixes<T> {
    /// A hash table with linear probing. The last slot is for [`OTHER`].
    places: Box<[OnceLock<Known<T>>]>,
    room: AtomicUsize,
    room_for_exact: AtomicUsize,
    /// The prefixes of `options_for`. Any other key without a prefix may be a user's value, such as
    /// an e-mail address, so it gets [`OTHER`].
    declared: BTreeSet<Box<str>>,
}

/// A prefix's name and value.
type Known<T> = (Box<str>, T);

impl<T> Prefixes<T> {
    pub(super) fn new<'a>(declared: impl Iterator<Item = &'a str>) -> Self {
        let places = (0..=PLACES).map(|_| OnceLock::new()).collect();
        let declared = declared.map(Box::from).collect();
        Self { places, room: MOST.into(), room_for_exact: MOST_EXACT.into(), declared }
    }

    pub(super) fn get(&self, prefix: Prefix) -> Option<&T> {
        self.places[prefix.0].get().map(|(_, value)| value)
    }

    /// Returns the slot of a key's prefix. If the prefix is new and there is room, `value` creates its
    /// value.
    pub(super) fn place(&self, key: &LockKey, value: impl Fn(&str) -> T) -> Prefix {
        let name = match key.prefix() {
            Some(prefix) => prefix,
            None if self.declared.contains(key.as_str()) => key.as_str(),
            None => return self.other(value),
        };
        let room = if key.is_exact() { &self.room_for_exact } else { &self.room };

        let mut place = hash(name);
        loop {
            match self.places[place].get() {
                Some((known, _)) if **known == *name => return Prefix(place),
                Some(_) => place = (place + 1) % PLACES,
                None => {
                    if !reserve(room) {
                        return self.other(value);
                    }

                    if self.places[place].set((name.into(), value(name))).is_ok() {
                        return Prefix(place);
                    }

                    // Another caller has filled the slot meanwhile, so the loop checks it again.
                    room.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }

    /// Returns the slot of [`OTHER`], and fills it on first use.
    fn other(&self, value: impl Fn(&str) -> T) -> Prefix {
        let other = &self.places[PLACES];
        if other.get().is_none() {
            let _ = other.set((OTHER.into(), value(OTHER)));
        }

        Prefix(PLACES)
    }
}

/// Reserves room for one more prefix. Returns false if none is left.
fn reserve(room: &AtomicUsize) -> bool {
    room.try_update(Ordering::Relaxed, Ordering::Relaxed, |room| room.checked_sub(1)).is_ok()
}

/// Hashes only the length and three bytes. Few prefixes collide, and probing handles those.
fn hash(name: &str) -> usize {
    let bytes = name.as_bytes();
    let at = |place: usize| bytes.get(place).map_or(0, |byte| usize::from(*byte));

    let len = bytes.len();
    let ends = [at(0), at(len / 2), at(len.saturating_sub(1))];
    ends.iter().fold(len, |hash, byte| hash.wrapping_mul(31) + byte) % PLACES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name<'a>(prefixes: &'a Prefixes<String>, name: &str) -> &'a str {
        let place = prefixes.place(&LockKey::new(name).part(1), str::to_owned);
        prefixes.get(place).expect("it was just made")
    }

    #[test]
    fn prefixes_beyond_the_bound_share_one() {
        let prefixes = Prefixes::new(std::iter::empty());
        for number in 0..10_000 {
            let job = format!("job-{number}");
            let expected = if number < MOST { job.as_str() } else { OTHER };
            assert_eq!(name(&prefixes, &job), expected);
        }

        assert_eq!(name(&prefixes, "job-0"), "job-0");
        assert_eq!(prefixes.places.iter().filter(|place| place.get().is_some()).count(), MOST + 1);
    }

    #[test]
    fn callers_at_once_find_the_same_prefix() {
        let prefixes = Prefixes::new(std::iter::empty());
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in 0..200 {
                        name(&prefixes, &format!("job-{number}"));
                    }
                });
            }
        });

        let mut names: Vec<_> = prefixes.places.iter().filter_map(OnceLock::get).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!((names.len(), all), (MOST + 1, MOST + 1));
    }
}
