//! The map of the keys that callers hold or wait for.
//!
//! Waiters, requests and guards hold on to their key's entry. The map is therefore accessed only
//! when a caller arrives and when a key becomes idle, and events of different keys do not block
//! each other.

use std::{
    collections::{HashMap, hash_map::Entry},
    fmt,
    hash::{BuildHasher, Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{expected::Expected, requests::KeyAcquisition};
use crate::{
    driver::Running,
    protocol::key_queue::{KeyQueue, Status},
    types::{
        key::LockKey,
        kind::Lane,
        namespace::{Namespace, StoredKey},
    },
    util::{
        clock::Instant,
        mutex::{Mutex, MutexGuard},
        number_hasher::BuildNumberHasher,
        seams::RandomState,
        signal::Signal,
        timer_queue::TimerId,
    },
};

/// The number of shards, each with its own mutex.
const SHARDS: usize = 16;

/// A shard with more capacity than this shrinks when it is less than an eighth full, so that a
/// burst does not keep its memory.
const ROOM: usize = 128;

/// The entry of a key in one lane.
pub(crate) struct KeyEntry {
    pub(super) stored: StoredKey,
    pub(super) lane: Lane,
    hash: u64,
    /// The entry has been removed, so the next caller gets a new one. Written under the entry's
    /// mutex.
    gone: AtomicBool,
    state: Mutex<EntryState>,
}

/// A request that is queued or in flight. A shutdown waits for it.
pub(super) type OpenRequest = (Arc<KeyAcquisition>, Running);

/// The state that an entry's mutex protects.
pub(super) struct EntryState {
    pub(super) queue: KeyQueue,
    pub(super) timer: Option<TimerId>,
    /// The time of the key's last event.
    pub(super) time: Instant,
    pub(super) request: Option<OpenRequest>,
    pub(super) expected: Expected,
    /// Wakes the tasks that wait for the status to differ from this one.
    pub(super) observers: Option<(Status, Arc<Signal>)>,
}

impl EntryState {
    /// Checks what must hold after each event. The seeded search needs `test-util`, so it cannot run
    /// without these checks.
    pub(super) fn assert_invariants(&self, entry: &KeyEntry) {
        // A second panic would abort the process.
        if !cfg!(any(test, feature = "test-util")) || std::thread::panicking() {
            return;
        }

        let Self { queue, request, .. } = self;
        assert!(queue.is_consistent(), "the phase does not fit the waiters: {queue:?}");
        assert_eq!(queue.has_request(), request.is_some(), "{queue:?}");

        let is_in_use = !queue.is_idle() || queue.has_waiters();
        assert!(!(is_in_use && entry.is_removed()), "a queue in use has left the map: {queue:?}");
    }
}

impl KeyEntry {
    fn new(stored: StoredKey, &HashedKey { hash, lane, .. }: &HashedKey) -> Self {
        let time = Instant::now();
        let queue = KeyQueue::new(hash ^ time.as_nanos());
        let state = Mutex::new(EntryState {
            queue,
            timer: None,
            time,
            request: None,
            expected: Expected::default(),
            observers: None,
        });

        Self { stored, lane, hash, gone: AtomicBool::new(false), state }
    }

    pub(super) fn key(&self) -> &LockKey {
        self.stored.key()
    }

    /// Resets an entry that has left the map, and so is idle, for another key.
    fn reset(&mut self, stored: StoredKey, &HashedKey { hash, lane, .. }: &HashedKey) {
        self.stored = stored;
        self.lane = lane;
        self.hash = hash;
        self.state.get_mut().queue.reset();
        self.state.get_mut().expected = Expected::default();
        *self.gone.get_mut() = false;
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, EntryState> {
        // A queue is consistent between events, and no event runs user code.
        self.state.lock()
    }

    pub(super) fn is_removed(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }

    /// Marks the entry as removed. Returns false if it already was.
    pub(super) fn remove(&self) -> bool {
        !self.gone.swap(true, Ordering::AcqRel)
    }
}

impl fmt::Debug for KeyEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyEntry").field("key", self.key()).finish_non_exhaustive()
    }
}

/// A key with its hash, which is computed only once from a caller's arrival to the key's removal.
#[derive(Clone, PartialEq, Eq)]
struct HashedKey {
    hash: u64,
    key: LockKey,
    lane: Lane,
}

impl Hash for HashedKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

#[derive(Default)]
struct Shard {
    entries: HashMap<HashedKey, Arc<KeyEntry>, BuildNumberHasher>,
    /// The last removed entry, kept for reuse: an uncontended key is inserted and removed with
    /// every lock.
    spare: Option<Arc<KeyEntry>>,
}

/// Returns an entry for a key. Reuses the spare one, unless a task or guard still refers to it.
fn new_entry(spare: Option<Arc<KeyEntry>>, stored: StoredKey, key: &HashedKey) -> Arc<KeyEntry> {
    if let Some(mut spare) = spare
        && let Some(free) = Arc::get_mut(&mut spare)
    {
        free.reset(stored, key);
        return spare;
    }

    Arc::new(KeyEntry::new(stored, key))
}

/// The entries of a manager, by key.
#[derive(Default)]
pub(super) struct KeyMap {
    pub(super) namespace: Namespace,
    hasher: RandomState,
    shards: [Mutex<Shard>; SHARDS],
}

impl KeyMap {
    pub(super) fn new(namespace: Namespace) -> Self {
        Self { namespace, ..Self::default() }
    }

    pub(super) fn get(&self, key: &LockKey, lane: Lane) -> Option<Arc<KeyEntry>> {
        let key = self.hashed(key, lane);
        self.shard(key.hash).entries.get(&key).cloned()
    }

    /// The entry may be removed before the caller locks it.
    pub(super) fn get_or_insert(&self, key: &LockKey, lane: Lane) -> Arc<KeyEntry> {
        let key = self.hashed(key, lane);
        let Shard { entries, spare } = &mut *self.shard(key.hash);

        match entries.entry(key) {
            Entry::Occupied(place) if !place.get().is_removed() => Arc::clone(place.get()),
            place => {
                let entry =
                    new_entry(spare.take(), self.namespace.qualify(&place.key().key), place.key());
                Arc::clone(place.insert_entry(entry).get())
            }
        }
    }

    /// Takes an entry that is marked as removed out of the map.
    pub(super) fn remove(&self, gone: &Arc<KeyEntry>) {
        let key = HashedKey { hash: gone.hash, key: gone.key().clone(), lane: gone.lane };
        let mut shard = self.shard(gone.hash);

        // A caller that arrived meanwhile may have inserted a new entry. If that one were removed,
        // the key would get two queues.
        if let Entry::Occupied(place) = shard.entries.entry(key)
            && Arc::ptr_eq(place.get(), gone)
        {
            shard.spare = Some(place.remove());
        }

        let capacity = shard.entries.capacity();
        let len = shard.entries.len();
        if capacity > ROOM && capacity / 8 > len {
            shard.entries.shrink_to(len * 2);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().entries.len()).sum()
    }

    /// Returns all entries. An entry that is inserted during the call may be missing.
    pub(super) fn all(&self) -> Vec<Arc<KeyEntry>> {
        let entries =
            |shard: &Mutex<Shard>| shard.lock().entries.values().cloned().collect::<Vec<_>>();
        self.shards.iter().flat_map(entries).collect()
    }

    fn hashed(&self, key: &LockKey, lane: Lane) -> HashedKey {
        let hash = match lane {
            Lane::Exclusive => self.hasher.hash_one(key),
            shared => self.hasher.hash_one((key, shared)),
        };
        HashedKey { hash, key: key.clone(), lane }
    }

    fn shard(&self, hash: u64) -> MutexGuard<'_, Shard> {
        // Uses the middle bits, since the shard's own map uses the lowest and the highest.
        self.shards[(hash >> 32) as usize % SHARDS].lock()
    }
}
