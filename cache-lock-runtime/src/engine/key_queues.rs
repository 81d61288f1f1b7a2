//! The keys that callers of a manager hold or wait for, and what carries out the protocol's effects:
//! requests are sent, tokens released, timers kept, pushes read.
//!
//! Of all callers that wait for a key, one at most asks the server, and a lock that is released goes to the
//! next of them without any command, within bounds. [`protocol`](crate::protocol) decides.

use std::{
    fmt,
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::runtime::Handle;

pub(crate) use self::{acquire::Acquire, key_map::KeyEntry};
use self::{
    background_release::SharedRelease,
    key_map::{EntryState, KeyMap},
    lock_set::SharedRequest,
};
use crate::{
    driver::Driver,
    protocol::{
        cohort::YieldTimes,
        effects::{Effects, Env, LeaseEvent, TakeOver},
        machine::Machine,
        messages::{Adoption, ReleaseOutcome, ReleaseRequest},
    },
    store::Store,
    telemetry::counts::Counts,
    types::{
        error::LostReason,
        fence::Numbers,
        key::LockKey,
        lease::Lease,
        owner::{OwnerToken, TokenSource},
        waiter::{Refusal, Waiter},
    },
    util::{
        clock::Instant,
        signal::wake_all,
        timer_queue::{TimerId, TimerQueue},
        unharmed::unharmed,
    },
};

mod acquire;
mod background_release;
mod key_map;
mod lock_set;
mod pushes;
mod requests;
#[cfg(test)]
mod tests;

/// The most fencing numbers that are reserved at a time.
const LARGEST_BLOCK: u32 = 1000;

/// The timer of a retention may be this early, so that short sections share one. An earlier timer would go off while
/// the key is in use.
const EARLY: Duration = Duration::from_millis(1);

/// The queues of all keys of a manager.
pub(crate) struct KeyQueues {
    /// The manager's number.
    manager: u64,
    store: Store,
    driver: Arc<Driver>,
    tokens: Arc<TokenSource>,
    /// The longest time that one request may take.
    attempt: Duration,
    keys: KeyMap,
    yield_times: YieldTimes,
    timers: TimerQueue<Timer>,
    counts: Arc<Counts>,
    closed: AtomicBool,
}

enum Timer {
    /// A key has something due.
    Key(Arc<KeyEntry>),
    /// The runtime that releases has not done so in time.
    Release(Arc<SharedRelease>),
    /// The caller that asks for several locks may not be polled.
    Set(Arc<SharedRequest>),
}

/// A lock that a caller has acquired.
#[derive(Clone, Debug)]
pub(crate) struct Acquired {
    pub(crate) lease: Arc<Lease>,
    pub(crate) entry: Arc<KeyEntry>,
}

/// What comes of the end of a section.
#[derive(Debug)]
pub(crate) enum Ending {
    /// The lock is the next caller's, or asked for on its behalf, or was lost before.
    Over,
    /// The server has to be told.
    Release(ReleaseRequest),
    /// The store has been told.
    Released(ReleaseOutcome),
}

impl KeyQueues {
    pub(crate) fn new(
        manager: u64,
        store: Store,
        driver: Arc<Driver>,
        tokens: Arc<TokenSource>,
        counts: Arc<Counts>,
        attempt: Duration,
    ) -> Self {
        Self {
            manager,
            store,
            driver,
            tokens,
            attempt,
            keys: KeyMap::default(),
            yield_times: YieldTimes::new(fastrand::u64(..)),
            timers: TimerQueue::precise(),
            counts,
            closed: AtomicBool::new(false),
        }
    }

    /// The number of keys that are held or waited for, or whose release is on its way.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Waits for a lock.
    ///
    /// # Cancel safety
    /// Dropped at any point, the turn passes on, and what was asked for is given back.
    pub(crate) fn acquire(self: &Arc<Self>, key: &LockKey, waiter: Waiter) -> Acquire<'_> {
        let waiter = Arc::new(waiter);
        let retains = !waiter.settings.retain.is_zero();
        let (entry, contended) = self.at_key(key, Instant::now(), |entry, machine| {
            // Looked at under the lock of the key: a shutdown that comes later finds the waiter.
            if self.closed.load(Ordering::SeqCst) {
                machine.effects.wake.extend(waiter.resolve(Err(Refusal::ShutDown)));
                return (Arc::clone(entry), false);
            }
            let contended = !machine.queue.is_idle();
            machine.join(&waiter);
            // The caller runs, so it takes at once what it has at once.
            self.answer_now(machine);
            machine.polled(&waiter);
            (Arc::clone(entry), contended)
        });
        if contended || retains {
            // A push tells whether other managers wait.
            self.store.attend();
        }
        Acquire::new(self, entry, waiter)
    }

    /// A section has ended. `in_time`: its lease had not ended before.
    pub(crate) fn end(
        self: &Arc<Self>,
        acquired: &Acquired,
        in_time: bool,
        now: Instant,
    ) -> Ending {
        let Acquired { lease, entry } = acquired;
        self.happens(entry, entry.lock(), now, |machine| {
            let request = machine.end_adopted(lease, in_time).or_else(|| {
                machine.end(lease, in_time);
                let is_releasing = machine.queue.is_releasing();
                if is_releasing { machine.effects.release.take() } else { None }
            });
            let Some(request) = request else { return Ending::Over };
            match self.store.release_now(&lease.key, &request) {
                Some(outcome) => {
                    machine.released(&request.token);
                    Ending::Released(outcome)
                }
                None => Ending::Release(request),
            }
        })
    }

    /// A token for the lock of a ticket. It is that of a foreign holder to the waiters of all managers.
    pub(crate) fn token_to_adopt(&self) -> OwnerToken {
        self.tokens.next_mute()
    }

    /// Begins the tenure of a lock that was adopted with a ticket.
    pub(crate) fn adopt(
        self: &Arc<Self>,
        adopter: Waiter,
        adoption: Adoption,
        numbers: Numbers,
        sent_at: Instant,
    ) -> Acquired {
        self.at_key(&adoption.key, Instant::now(), |entry, machine| {
            let lease = machine.adopt(&Arc::new(adopter), adoption.token, numbers, sent_at);
            Acquired { lease, entry: Arc::clone(entry) }
        })
    }

    /// Whether the end of a section needs no word to a server.
    pub(crate) fn ends_at_once(&self, acquired: &Acquired) -> bool {
        self.store.answers_at_once() || acquired.entry.lock().queue.has_waiters()
    }

    /// A release was answered. False if the lock was passed on before.
    pub(crate) fn released(self: &Arc<Self>, acquired: &Acquired, now: Instant) -> bool {
        let Acquired { lease, entry } = acquired;
        self.happens(entry, entry.lock(), now, |machine| machine.released(&lease.owner))
    }

    /// The lease of a section may have been lost. The waiters do not wait for the end of the section.
    pub(crate) fn lost(self: &Arc<Self>, lease: &Lease) {
        if let Some(entry) = self.keys.get(&lease.key) {
            self.at(&entry, |machine| machine.go_on_after_loss());
        }
    }

    /// A caller of this manager has the lock.
    pub(crate) fn holds(&self, key: &LockKey) -> bool {
        self.keys.get(key).is_some_and(|entry| entry.lock().queue.has_section(Instant::now()))
    }

    /// The record of a lease is gone. By now its tenure may have other leases, which are lost as well.
    pub(crate) fn gone(self: &Arc<Self>, lease: &Lease) {
        lease.lose(LostReason::Gone);
        let Some(entry) = self.keys.get(&lease.key) else { return };
        // Outside of the key's lock: a loss runs wakers and the log.
        for lease in self.at(&entry, |machine| machine.gone(&lease.owner)) {
            lease.lose(LostReason::Gone);
        }
        self.at(&entry, |machine| machine.go_on_after_loss());
    }

    /// The lease with the entry of its key. `None` if the key has no entry.
    pub(crate) fn acquired(&self, lease: &Arc<Lease>) -> Option<Acquired> {
        let entry = self.keys.get(&lease.key)?;
        Some(Acquired { lease: Arc::clone(lease), entry })
    }

    /// Refuses all waiters, from now on.
    pub(crate) fn close(self: &Arc<Self>) {
        self.closed.store(true, Ordering::SeqCst);
        for entry in self.keys.all() {
            self.at(&entry, |machine| machine.close());
        }
    }

    /// Keeps the timers, for ever. For the driver.
    pub(crate) async fn keep_timers(self: Arc<Self>) {
        loop {
            for timer in self.timers.due().await {
                // A waker that panics must not cost all waiters their timers.
                unharmed(|| self.on_timer(timer));
            }
        }
    }

    fn on_timer(self: &Arc<Self>, timer: Timer) {
        match timer {
            Timer::Key(entry) => self.at(&entry, |machine| machine.on_timer()),
            Timer::Release(release) => self.take_over_release(&release),
            Timer::Set(request) => self.take_over(&request),
        }
    }

    /// An event of a key that may have no entry yet.
    fn at_key<R>(
        self: &Arc<Self>,
        key: &LockKey,
        now: Instant,
        event: impl FnOnce(&Arc<KeyEntry>, &mut Machine<'_>) -> R,
    ) -> R {
        loop {
            let entry = self.keys.get_or_insert(key);
            let state = entry.lock();
            if !entry.is_gone() {
                return self.happens(&entry, state, now, |machine| event(&entry, machine));
            }
        }
    }

    /// An event of a key. If its entry is gone, it is idle and stays so.
    fn at<R>(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        event: impl FnOnce(&mut Machine<'_>) -> R,
    ) -> R {
        self.happens(entry, entry.lock(), Instant::now(), event)
    }

    /// An event, and what follows from it.
    fn happens<R>(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        mut state: MutexGuard<'_, EntryState>,
        now: Instant,
        event: impl FnOnce(&mut Machine<'_>) -> R,
    ) -> R {
        let mut effects = Effects::default();
        // Another event may have come first since the clock was read. The time of a key never goes back.
        state.time = state.time.max(now);
        let now = state.time;
        let env = Env {
            key: &entry.key,
            manager: self.manager,
            tokens: &self.tokens,
            attempt: self.attempt,
            may_receive_pushes: self.store.may_receive_pushes(),
            demandable: self.store.receives_pushes() && !self.closed.load(Ordering::SeqCst),
            yield_times: self.yield_times,
            largest_block: LARGEST_BLOCK,
            now,
        };
        let EntryState { queue, timer, .. } = &mut *state;
        // A timer that is due has gone off, or need not any more.
        if let Some(timer) = timer.take_if(|timer| timer.0 <= now) {
            drop(self.timers.remove(timer));
        }
        let mut machine = Machine { queue, env: &env, effects: &mut effects };
        let result = event(&mut machine);
        if machine.effects.has_work() {
            self.answer_now(&mut machine);
        }
        let due = machine.due();
        let leaves = machine.queue.is_idle() && entry.go();
        if let Some(asker) = effects.asker.take()
            && let Some(request) = effects.acquire.take()
        {
            asker.ask_directly(self.send(entry, request, Handle::try_current().ok()));
        }
        self.set_timer(timer, due, &effects, entry);
        drop(state);
        if leaves {
            self.keys.remove(entry);
        }
        if let Some(event) = effects.lease_event {
            self.counts.lease_event(&entry.key, event);
        }
        if effects.has_work() {
            self.carry_out(entry, &mut effects);
        }
        result
    }

    /// Tells the machine what the store answers at once.
    fn answer_now(&self, machine: &mut Machine<'_>) {
        while let Some(request) = &machine.effects.acquire
            && let Some(response) = self.store.acquire_now(request)
        {
            let token = request.token.clone();
            (machine.effects.acquire, machine.effects.asker) = (None, None);
            machine.answered(&token, Ok(response));
        }
        if let Some(request) = &machine.effects.release
            && self.store.release_now(machine.env.key, request).is_some()
        {
            let token = request.token.clone();
            machine.effects.release = None;
            machine.released(&token);
        }
    }

    /// A timer that is earlier than needed stays, unless it is too early by far: when it goes off, it is set anew.
    fn set_timer(
        &self,
        timer: &mut Option<TimerId>,
        due: Option<Instant>,
        effects: &Effects,
        entry: &Arc<KeyEntry>,
    ) {
        let stays = timer.is_some_and(|(set_for, _)| match (due, effects.lease_event) {
            // The next retention is likely to follow at once.
            (None, Some(LeaseEvent::Reused)) => true,
            (None, _) => false,
            (Some(due), Some(LeaseEvent::Retained)) => set_for <= due && due <= set_for + EARLY,
            (Some(due), _) => set_for <= due && !effects.postponed,
        });
        if stays {
            return;
        }
        if let Some(timer) = timer.take() {
            drop(self.timers.remove(timer));
        }
        *timer = due.map(|due| self.timers.insert(due, Timer::Key(Arc::clone(entry))));
    }

    fn carry_out(self: &Arc<Self>, entry: &Arc<KeyEntry>, effects: &mut Effects) {
        if let Some(request) = effects.acquire.take() {
            self.send_from_driver(entry, request);
        }
        if let Some(TakeOver { waiter, patience }) = effects.take_over.take()
            && let Some(request) = waiter.take_over()
        {
            self.drive(entry, request, patience);
            // It keeps its own time from now on.
            wake_all(waiter.take_waker());
        }
        if let Some(waiter) = effects.cancel.take() {
            drop(waiter.take_over());
        }
        if let Some(request) = effects.release.take() {
            self.release_detached(entry, request);
        }
        wake_all(effects.wake.drain(..));
    }
}

impl fmt::Debug for KeyQueues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyQueues").field("keys", &self.len()).finish_non_exhaustive()
    }
}
