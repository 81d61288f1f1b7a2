//! The stores that the lab runs on. To add a store, add an entry to [`STORES`].

use std::{collections::HashSet, time::Duration};

use cache_lock::{LockError, LockManager, LockManagerBuilder, MemoryStore};

use crate::{
    history::{Loss, Stranger},
    schedule::{Fault, Kind, Planned},
    wire::{Assignment, Setup, Tags},
};

mod cluster;
mod memory;
mod network;
mod quorum;
mod records;
mod redis;
mod sentinel;

/// The managers' attempt timeout.
pub(crate) const ATTEMPT: Duration = Duration::from_millis(300);
/// The attempt timeout of the managers of an idle period. It is long enough for a busy machine.
pub(crate) const IDLE_ATTEMPT: Duration = Duration::from_secs(4);

/// A store that locks are kept in.
#[derive(Clone, Copy)]
pub(crate) struct StoreEntry {
    pub(crate) name: &'static str,
    /// The faults that the store supports.
    pub(crate) kinds: &'static [Kind],
    /// The store is in memory, so a single process uses it, with several managers.
    pub(crate) in_process: bool,
    /// Processes that lock with `SET NX PX` can use the store too.
    pub(crate) has_foreigners: bool,
    /// Creates the managers of a worker process.
    pub(crate) managers: fn(&Assignment) -> Result<Managers, LockError>,
    /// Starts the servers in the judge, for the given number of processes.
    pub(crate) start: fn(u16, Setup) -> Box<dyn Backend>,
}

pub(crate) const STORES: &[StoreEntry] = &[
    memory::ENTRY,
    redis::ENTRY,
    sentinel::ENTRY,
    cluster::ENTRY,
    quorum::OF_THREE,
    quorum::OF_FIVE,
];

impl StoreEntry {
    /// A quorum has only exclusive locks with short leases.
    pub(crate) fn is_quorum(&self) -> bool {
        self.kinds.contains(&Kind::RestartNode)
    }
}

pub(crate) fn named(name: &str) -> Option<&'static StoreEntry> {
    STORES.iter().find(|store| store.name == name)
}

/// The servers and the network: everything outside the worker processes.
pub(crate) trait Backend {
    /// The URL through which a process reaches the store.
    fn url(&self, process: u16, foreign: bool) -> Option<String>;
    /// Begins a fault of the store or of the network.
    fn begin(&mut self, planned: &Planned) -> Option<Loss>;
    /// Ends a fault.
    fn end(&mut self, fault: Fault) -> Option<Loss>;
    /// Ends all faults.
    fn heal(&mut self) -> Option<Loss>;
    /// The records that idle managers have left in the store. Records of dead processes do not
    /// count.
    fn left(&mut self, dead: &HashSet<u32>) -> Vec<String>;
    /// The hash tags for the idle period around a change of the topology. `None` if that change is
    /// not possible now.
    fn tags(&self, _fault: Fault) -> Option<Tags> {
        None
    }
    /// Stops the servers at the addresses of removed nodes, and returns all that the run has had.
    fn strangers(&mut self) -> Vec<Stranger> {
        Vec::new()
    }
}

/// The managers of a process.
pub(crate) struct Managers {
    managers: Vec<LockManager>,
    memory: Option<MemoryStore>,
}

impl Managers {
    pub(crate) fn of_caller(&self, number: u16) -> LockManager {
        self.managers[usize::from(number) % self.managers.len()].clone()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &LockManager> {
        self.managers.iter()
    }

    /// The state that the managers still hold although they have no callers.
    pub(crate) fn left(&self) -> Vec<String> {
        let in_hand = self.managers.iter().map(LockManager::in_hand);
        let busy = in_hand.filter(|in_hand| {
            (in_hand.keys, in_hand.leases, in_hand.tasks, in_hand.timers, in_hand.flights)
                != (0, 0, 0, 0, 0)
        });
        let mut left: Vec<_> =
            busy.map(|in_hand| format!("a manager is not idle: {in_hand:?}")).collect();

        if let Some(store) = &self.memory
            && !store.is_empty()
        {
            left.push(format!("{} records in memory", store.len()));
        }
        left
    }
}

fn replicated_managers(assignment: &Assignment) -> Result<Managers, LockError> {
    let replicas = assignment.work.setup.uses_replicas && assignment.process.is_multiple_of(2);
    connect(builder(assignment).replicas(replicas.into()), assignment)
}

fn connect(builder: LockManagerBuilder, assignment: &Assignment) -> Result<Managers, LockError> {
    let locks = builder.connect_lazy(assignment.url.as_deref().unwrap_or_default())?;
    Ok(Managers { managers: vec![locks], memory: None })
}

fn builder(assignment: &Assignment) -> LockManagerBuilder {
    let setup = assignment.work.setup;
    let mut builder = LockManager::builder().attempt_timeout(ATTEMPT);
    if setup.has_namespace {
        builder = builder.namespace(setup.prefix());
    }

    // The label has the delimiters of owner tokens, shares and tickets.
    if setup.has_labels { builder.label("a+b=c, 0.1:2") } else { builder }
}
