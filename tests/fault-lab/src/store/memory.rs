//! The store in memory: several managers of one process.

use std::collections::HashSet;

use cache_lock::{LockError, MemoryStore};

use super::{Backend, Managers, StoreEntry, builder};
use crate::{
    history::Loss,
    schedule::{Fault, Kind, Planned},
};

const MANAGERS: usize = 4;

pub(super) const ENTRY: StoreEntry = StoreEntry {
    name: "memory",
    kinds: &[Kind::Kill, Kind::Stop, Kind::Block, Kind::ProcessClock, Kind::Spin],
    in_process: true,
    has_foreigners: false,
    managers,
    start: |_, _| Box::new(Memory),
};

fn managers(assignment: &crate::wire::Assignment) -> Result<Managers, LockError> {
    let store = MemoryStore::new();
    let managers = (0..MANAGERS).map(|_| builder(assignment).in_memory(store.clone()));
    let managers = managers.collect::<Result<_, _>>()?;
    Ok(Managers { managers, memory: Some(store) })
}

struct Memory;

impl Backend for Memory {
    fn url(&self, _: u16, _: bool) -> Option<String> {
        None
    }

    fn begin(&mut self, _: &Planned) -> Option<Loss> {
        None
    }

    fn end(&mut self, _: Fault) -> Option<Loss> {
        None
    }

    fn heal(&mut self) -> Option<Loss> {
        None
    }

    fn left(&mut self, _: &HashSet<u32>) -> Vec<String> {
        Vec::new()
    }
}
