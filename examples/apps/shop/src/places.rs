//! Limits the orders that wait in this process.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

const PLACES: usize = 1000;

/// The number of waiting orders of each item.
static TAKEN: Mutex<BTreeMap<u32, usize>> = Mutex::new(BTreeMap::new());

pub(crate) struct Place {
    item: u32,
}

impl Place {
    /// An item gets no more places than are still free, so popular items leave some for the others.
    pub(crate) fn take(item: u32) -> Option<Self> {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);

        let free = PLACES - taken.values().sum::<usize>();
        let of_item = taken.get(&item).copied().unwrap_or(0);
        if of_item >= free {
            return None;
        }

        taken.insert(item, of_item + 1);
        Some(Self { item })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);

        if let Some(of_item @ 2..) = taken.remove(&self.item) {
            taken.insert(self.item, of_item - 1);
        }
    }
}
