//! The open sections of a manager, which a drain waits for and a shutdown ends.
//!
//! A caller opens its section before it checks for a drain, so either the caller is refused or the
//! drain waits for it. No waker runs under the mutex.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::key_queues::Acquired;
use crate::{
    driver::Driver,
    types::{key::LockKey, lease::Lease},
    util::{clock::Instant, mutex::Mutex, signal::Signal},
};

/// How often a wait looks for lost leases. It polls, so that a lease needs no link to the manager. A
/// lost guard delays a drain by up to this time.
const LOSS_CHECK: Duration = Duration::from_millis(100);

pub(crate) type SectionId = u64;

#[derive(Default)]
pub(crate) struct Sections {
    table: Mutex<Table>,
    closed_one: Signal,
}

#[derive(Default)]
struct Table {
    open: BTreeMap<SectionId, Open>,
    last_id: SectionId,
    /// Until this is set, closing a section need not lock the signal.
    is_awaited: bool,
}

#[derive(Clone)]
pub(crate) struct Open {
    pub(crate) id: SectionId,
    pub(crate) work: Work,
}

#[derive(Clone)]
pub(crate) enum Work {
    /// A lock, with the ID that it shares with the rest of its set. That is `None` until the set is
    /// complete.
    Locked(Acquired, Option<SectionId>),
    /// Work without a lease, such as a local flight.
    Unleased(LockKey),
}

impl Open {
    pub(crate) fn key(&self) -> &LockKey {
        match &self.work {
            Work::Locked(lock, _) => &lock.lease.key,
            Work::Unleased(key) => key,
        }
    }

    pub(crate) fn lease(&self) -> Option<&Lease> {
        match &self.work {
            Work::Locked(lock, _) => Some(&lock.lease),
            Work::Unleased(_) => None,
        }
    }

    /// The same for all locks of a set.
    pub(crate) fn counts_as(&self) -> SectionId {
        match self.work {
            Work::Locked(_, Some(set)) => set,
            _ => self.id,
        }
    }
}

/// Closes a section when it is dropped.
#[must_use]
pub(crate) struct CloseOnDrop(Arc<Sections>, SectionId);

impl Sections {
    pub(crate) fn open(&self, acquired: &Acquired) -> SectionId {
        let is_complete = !acquired.lease.settings.is_in_set;
        self.insert(|id| Work::Locked(acquired.clone(), is_complete.then_some(id)))
    }

    pub(crate) fn enter(self: &Arc<Self>, key: &LockKey) -> CloseOnDrop {
        self.close_on_drop(self.insert(|_| Work::Unleased(key.clone())))
    }

    fn insert(&self, work: impl FnOnce(SectionId) -> Work) -> SectionId {
        let mut table = self.table.lock();
        table.last_id += 1;

        let id = table.last_id;
        table.open.insert(id, Open { id, work: work(id) });
        id
    }

    /// Makes the locks of a complete set count as one section.
    pub(crate) fn complete_set(&self, members: impl Iterator<Item = SectionId>) {
        let mut table = self.table.lock();
        let mut first = None;

        for id in members {
            if let Some(Open { work: Work::Locked(_, set), .. }) = table.open.get_mut(&id) {
                *set = Some(*first.get_or_insert(id));
            }
        }
    }

    pub(crate) fn close(&self, id: SectionId) {
        let mut table = self.table.lock();
        let closed = table.open.remove(&id);
        let is_awaited = table.is_awaited;
        drop(table);
        drop(closed);

        if is_awaited {
            self.closed_one.notify();
        }
    }

    pub(crate) fn close_on_drop(self: &Arc<Self>, id: SectionId) -> CloseOnDrop {
        CloseOnDrop(Arc::clone(self), id)
    }

    pub(crate) fn all(&self) -> Vec<Open> {
        self.table.lock().open.values().cloned().collect()
    }

    /// Waits until no open section meets a condition, or until `deadline`.
    pub(crate) async fn wait_while(
        &self,
        driver: &Driver,
        deadline: Instant,
        condition: fn(&Open) -> bool,
    ) {
        self.table.lock().is_awaited = true;

        loop {
            let closed_one = self.closed_one.notified();
            let now = Instant::now();
            if now >= deadline || !self.table.lock().open.values().any(condition) {
                return;
            }

            driver.within(deadline.min(now + LOSS_CHECK), closed_one).await;
        }
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close(self.1);
    }
}
