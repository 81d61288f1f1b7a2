//! The flights of a manager: the caller that computes, the callers that wait, and the outcome.
//!
//! The caller that has the *lead* computes. A flight has at most one outcome, which goes to the
//! callers that have joined by then. A later caller starts a new flight, unless the option
//! `SingleFlight::keep` keeps the value for it. Otherwise an old value or error would be returned
//! for as long as callers overlap.
//!
//! ```text
//!             a caller takes it             publish
//! lead free -------------------> lead taken -----------> outcome
//!           <-------------------
//!   the leader is dropped, is not polled, or has an error that it does not share
//! ```
//!
//! The lead is never handed to a particular waiter, since that waiter may never be polled, and all
//! others would time out behind it. When the lead becomes free, one waiter is woken, and the first
//! caller that is polled takes it. If it is still free after [`LEAD_TIMEOUT`], all waiters are
//! woken. Waking all at once would take quadratic time if many leaders fail in turn.
//!
//! A leader that is not polled does not know that it has lost the lead, so a flight may have
//! [several leaders](watchdog).
//!
//! The callers run this code on their own threads; only the timers run on the driver. One mutex
//! protects the table of all flights. No value is cloned or dropped under it, and no waker runs
//! under it, since that user code may panic or call back.

mod invalidation;
mod outages;
mod watchdog;

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    future::poll_fn,
    hash::{Hash, Hasher},
    pin::{Pin, pin},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::sync::{Notify, futures::Notified};

use self::outages::Outages;
pub(crate) use self::outages::is_outage;
use crate::{
    driver::Driver,
    types::{
        error::{BackendErrorKind, LockError},
        key::LockKey,
    },
    util::{
        catch_panic::catch_panic,
        clock::Instant,
        mutex::Mutex,
        seams::HashMap,
        signal::{Notification, Signal},
    },
};

/// How long the lead may stay free before all waiters are woken, and how long a woken leader may go
/// without a poll. A caller that is never polled delays the others by this time. With less, a busy
/// runtime causes needless wake-ups and second leaders.
const LEAD_TIMEOUT: Duration = Duration::from_millis(100);

/// Identifies a flight. Callers with another value type, or without a lock, have separate flights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlightId {
    pub(crate) key: LockKey,
    pub(crate) value: TypeId,
    /// The flight takes no lock.
    pub(crate) local: bool,
    /// The version of the value's record in the store; 0 if the value is not recorded.
    pub(crate) version: u32,
}

/// Only the key is hashed, since the hash of a `TypeId` would make a simulation depend on the
/// build. A key has few flights, so collisions are rare.
impl Hash for FlightId {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.key.hash(hasher);
    }
}

/// A value, whose type is in the [`FlightId`], or a shared error, which may have any type.
pub(crate) type SharedValue = Arc<dyn Any + Send + Sync>;

/// The outcome of a flight: its value, or a shared error.
pub(crate) type FlightOutcome = Result<SharedValue, SharedValue>;

/// All flights of a manager.
#[derive(Default)]
pub(crate) struct Flights {
    table: Mutex<Table>,
    closed: AtomicBool,
    /// Ends computations without a lock; a computation under a lock ends with its lease.
    closing: Signal,
    pub(crate) outages: Outages,
}

#[derive(Default)]
struct Table {
    by_id: HashMap<FlightId, FlightEntry>,
    /// The flights whose values are kept, ordered by expiry. Expired ones are removed whenever a
    /// caller joins any flight.
    kept: BTreeMap<(Instant, u64), FlightId>,
    /// Separates values that expire at the same time.
    serial: u64,
}

struct FlightEntry {
    flight: Arc<Flight>,
    callers: usize,
    kept: Option<(Instant, u64)>,
}

#[derive(Default)]
struct Flight {
    leadership: Arc<Leadership>,
    outcome: OnceLock<FlightOutcome>,
    /// Why the last leader failed to acquire the lock. A waiter that times out reports it, since it
    /// would otherwise take an outage for contention. Cleared when a leader acquires the lock.
    trouble: Mutex<Option<LockError>>,
    /// When a leader first began to compute without the server.
    alone_since: OnceLock<Instant>,
    /// The flight has left the table early. Its outcome still goes to the callers that had joined.
    is_invalidated: AtomicBool,
}

/// Tracks whether a flight has a leader, and wakes its waiters. It holds no user value: a task on
/// the driver may be its last owner, and would then drop that value on the driver's thread.
#[derive(Default)]
struct Leadership {
    led: AtomicBool,
    /// Wakes one waiter for a free lead.
    lead_freed: Notify,
    /// Wakes all waiters.
    changed: Signal,
    times_freed: AtomicUsize,
    /// A task on the driver runs [`wake_all_unless_taken`](Self::wake_all_unless_taken). One task
    /// serves any number of failures.
    has_fallback: AtomicBool,
}

/// The result of a caller's wait.
pub(crate) enum Position<'a> {
    /// The caller computes.
    Lead(Leader<'a>),
    /// Another caller has finished the computation.
    Published(FlightOutcome),
    /// The wait has timed out. Has an error if the server was the cause.
    Late(Option<LockError>),
    /// The manager was shut down.
    ShutDown,
}

impl Flights {
    /// Joins the flight with this ID, and creates it if necessary.
    pub(crate) fn join(self: &Arc<Self>, id: FlightId) -> Caller {
        let mut table = self.table.lock();
        // This comes before the look-up, so that no caller gets a value that has expired.
        let expired = table.take_expired(Instant::now());
        let entry = table.by_id.entry(id.clone()).or_insert_with(|| FlightEntry {
            flight: Arc::default(),
            callers: 0,
            kept: None,
        });
        entry.callers += 1;
        let flight = Arc::clone(&entry.flight);
        drop(table);

        let caller = Caller { flights: Arc::clone(self), flight, id };
        // Dropping a value runs user code, which may panic. The caller exists by now, so that such
        // a panic leaves no entry behind.
        drop(expired);
        caller
    }

    /// Ends all waits, and the computations that have no lease.
    pub(crate) fn close(&self) {
        // This comes first, so that a caller of a flight that is missing below sees the flag.
        self.closed.store(true, Ordering::SeqCst);
        let flights: Vec<_> = self
            .table
            .lock()
            .by_id
            .values()
            .map(|entry| Arc::clone(&entry.flight.leadership))
            .collect();

        self.closing.notify();
        for leadership in flights {
            leadership.changed.notify();
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Ready when the manager is shut down. Call it before [`is_closed`](Self::is_closed), or a
    /// shutdown in between is missed.
    pub(crate) fn closing(&self) -> Notification<'_> {
        self.closing.notified()
    }

    /// The number of flights, including those whose values are kept.
    pub(crate) fn len(&self) -> usize {
        self.table.lock().by_id.len()
    }
}

impl Table {
    fn take_expired(&mut self, now: Instant) -> Vec<FlightEntry> {
        let mut expired = Vec::new();
        while let Some(first) = self.kept.first_entry()
            && first.key().0 <= now
        {
            let id = first.remove();
            if let Some(entry) = self.by_id.remove(&id) {
                expired.push(entry);
            }
        }
        expired
    }

    /// A newer flight may have the ID by now, and the callers of the old one must not change it.
    fn entry(&mut self, id: &FlightId, flight: &Arc<Flight>) -> Option<&mut FlightEntry> {
        self.by_id.get_mut(id).filter(|entry| Arc::ptr_eq(&entry.flight, flight))
    }
}

/// A caller of a flight, from the call to the outcome.
pub(crate) struct Caller {
    flights: Arc<Flights>,
    flight: Arc<Flight>,
    id: FlightId,
}

impl Caller {
    /// When a leader first began to compute without the server, if one has.
    pub(crate) fn alone_since(&self) -> Option<Instant> {
        self.flight.alone_since.get().copied()
    }

    /// Waits for the outcome, or for the lead, until `deadline`.
    pub(crate) async fn turn<'a>(
        &'a self,
        driver: &'a Arc<Driver>,
        deadline: Instant,
    ) -> Position<'a> {
        let flight = &*self.flight;
        loop {
            // Registers for notifications before checking the state, so that no change is missed.
            let changed = flight.leadership.changed.notified();
            let lead_freed = pin!(Some(flight.leadership.lead_freed.notified()));
            let mut lead_freed = LeadFreed::enable(lead_freed);

            if let Some(outcome) = flight.outcome.get() {
                return Position::Published(outcome.clone());
            }
            if self.flights.is_closed() {
                return Position::ShutDown;
            }

            // A caller past its deadline still tries once to take the lead. Otherwise a call with
            // a `timeout` of zero could never compute.
            if !flight.leadership.led.swap(true, Ordering::SeqCst) {
                let leader = Leader { caller: self, driver };
                // The previous leader may have just published its outcome, and a new one would
                // repeat its work.
                match flight.outcome.get() {
                    Some(outcome) => return Position::Published(outcome.clone()),
                    None => return Position::Lead(leader),
                }
            }

            if Instant::now() >= deadline {
                return Position::Late(flight.trouble.lock().clone());
            }

            let mut changed = pin!(changed);
            let either = poll_fn(|context| match lead_freed.poll(context) {
                Poll::Pending => changed.as_mut().poll(context),
                ready => ready,
            });
            driver.within(deadline, either).await;
        }
    }
}

/// Waits for the lead to become free. If tokio's `Notified` is dropped once notified, it wakes the
/// next waiter. This wrapper catches a panic of that waker, which would otherwise hit this caller.
struct LeadFreed<'a, 'b>(Pin<&'a mut Option<Notified<'b>>>);

impl<'a, 'b> LeadFreed<'a, 'b> {
    fn enable(mut notified: Pin<&'a mut Option<Notified<'b>>>) -> Self {
        if let Some(notified) = notified.as_mut().as_pin_mut() {
            notified.enable();
        }
        Self(notified)
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().as_pin_mut().map_or(Poll::Ready(()), |notified| notified.poll(context))
    }
}

impl Drop for LeadFreed<'_, '_> {
    fn drop(&mut self) {
        catch_panic(|| self.0.set(None));
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        let mut table = self.flights.table.lock();
        let Some(entry) = table.entry(&self.id, &self.flight) else { return };
        entry.callers -= 1;

        let is_unused = entry.callers == 0 && entry.kept.is_none();
        let entry = if is_unused { table.by_id.remove(&self.id) } else { None };
        drop(table);
        drop(entry);
    }
}

/// The right to compute a flight's value. If it is dropped before the flight has an outcome,
/// another caller takes the lead.
pub(crate) struct Leader<'a> {
    caller: &'a Caller,
    driver: &'a Arc<Driver>,
}

impl Leader<'_> {
    /// Records that the leader has the lock, so a timeout is no longer blamed on the server.
    pub(crate) fn begin(&self) {
        *self.caller.flight.trouble.lock() = None;
    }

    /// Like [`begin`](Self::begin), for a leader that does without the server.
    pub(crate) fn begin_alone(&self) {
        self.caller.flight.alone_since.get_or_init(Instant::now);
        self.begin();
    }

    /// Records why the lock was not acquired. Contention and `Stalled` only clear the earlier
    /// reason: a waiter reports contention anyway, and `Stalled` concerns this leader alone, which
    /// was polled too late.
    pub(crate) fn trouble(&self, error: &LockError) {
        let is_stalled = match error {
            LockError::Backend { source, .. } => source.kind() == BackendErrorKind::Stalled,
            _ => false,
        };
        let concerns_all = !is_stalled && !error.is_contended();

        *self.caller.flight.trouble.lock() = concerns_all.then(|| error.clone());
    }

    /// Waits until [another leader](watchdog) has published a value. An error does not end the
    /// wait, since this caller may not share it, and must then compute.
    pub(crate) async fn value_of_another(&self) {
        loop {
            let changed = self.caller.flight.leadership.changed.notified();
            if matches!(self.outcome(), Some(Ok(_))) {
                return;
            }
            changed.await;
        }
    }

    /// The outcome, if [another leader](watchdog) has published one.
    pub(crate) fn outcome(&self) -> Option<&FlightOutcome> {
        self.caller.flight.outcome.get()
    }

    /// Gives the value to all callers that have joined by now. With `keep`, callers that join
    /// within that time get it, too; otherwise they start a new flight.
    pub(crate) fn publish_value<T: Clone + Send + Sync + 'static>(
        self,
        value: T,
        keep: Option<Duration>,
    ) -> T {
        let Caller { flights, flight, id } = self.caller;
        let now = Instant::now();
        let mut table = flights.table.lock();

        // Another leader has published first. This value must not replace that outcome, or extend
        // the time for which it is kept.
        let is_invalidated = flight.is_invalidated();
        if !is_invalidated && table.entry(id, flight).is_none_or(|entry| entry.kept.is_some()) {
            drop(table);
            return value;
        }

        let alone = if is_invalidated {
            false
        } else if let Some(keep) = keep {
            table.serial += 1;
            let slot = (now + keep, table.serial);
            table.kept.insert(slot, id.clone());
            if let Some(entry) = table.by_id.get_mut(id) {
                entry.kept = Some(slot);
            }
            false
        } else {
            let removed = table.by_id.remove(id);
            removed.is_some_and(|entry| entry.callers == 1)
        };
        drop(table);
        // Without another caller, the value is neither boxed nor cloned.
        if alone {
            return value;
        }

        let value = Arc::new(value);
        let _ = flight.outcome.set(Ok(Arc::clone(&value) as SharedValue));
        // This wakes the waiters, so that they do not wait for the clone.
        drop(self);

        T::clone(&value)
    }

    /// Gives the error to all callers that have joined by now. A later caller starts a new flight.
    pub(crate) fn publish_error(self, error: SharedValue) {
        let Caller { flights, flight, id } = self.caller;
        let mut table = flights.table.lock();

        if !flight.is_invalidated() {
            // Another leader is publishing its value. This error must not be kept in its place.
            if table.entry(id, flight).is_none_or(|entry| entry.kept.is_some()) {
                return;
            }
            table.by_id.remove(id);
        }
        drop(table);

        let _ = flight.outcome.set(Err(error));
    }
}

impl Drop for Leader<'_> {
    fn drop(&mut self) {
        let Caller { flights, flight, id } = self.caller;
        if flight.outcome.get().is_some() {
            // The lead stays taken: no caller needs it any more.
            flight.leadership.changed.notify();
            return;
        }

        flight.leadership.free();
        // The lead is freed first, so that a caller that joins after this check needs no wake-up.
        if flights.table.lock().entry(id, flight).is_some_and(|entry| entry.callers > 1) {
            flight.leadership.wake_one(self.driver);
        } else if flight.is_invalidated() {
            // The table no longer counts its callers, and a shutdown does not find them.
            flight.leadership.changed.notify();
        }
    }
}

impl Leadership {
    fn free(&self) {
        self.times_freed.fetch_add(1, Ordering::SeqCst);
        self.led.store(false, Ordering::SeqCst);
    }

    /// Wakes one waiter for a free lead.
    fn wake_one(self: &Arc<Self>, driver: &Arc<Driver>) {
        catch_panic(|| self.lead_freed.notify_one());
        if self.has_fallback.swap(true, Ordering::SeqCst) {
            return;
        }

        let leadership = Arc::clone(self);
        let timers = Arc::clone(driver);
        driver.spawn(async move { leadership.wake_all_unless_taken(&timers).await });
    }

    /// Wakes all waiters if the lead stays free for [`LEAD_TIMEOUT`]. The task ends after that
    /// time even if the lead is taken, since `wake_one` starts a new one when it is needed.
    async fn wake_all_unless_taken(&self, timers: &Driver) {
        loop {
            let times_freed = self.times_freed.load(Ordering::SeqCst);
            timers.sleep_until(Instant::now() + LEAD_TIMEOUT).await;
            // The lead has been taken and freed again, so the waiter that was woken last gets the
            // full time too.
            if self.times_freed.load(Ordering::SeqCst) != times_freed {
                continue;
            }

            let is_led = || self.led.load(Ordering::SeqCst);
            if !is_led() {
                // The flag is cleared first, so that a woken waiter that leads and fails at once
                // starts a new task.
                self.has_fallback.store(false, Ordering::SeqCst);
                self.changed.notify();
                return;
            }

            self.has_fallback.store(false, Ordering::SeqCst);
            // The lead may have become free before the flag was cleared. `wake_one` then started
            // no task, so this one has to continue.
            if is_led() {
                return;
            }

            let has_other_task = self.has_fallback.swap(true, Ordering::SeqCst);
            if has_other_task {
                return;
            }
        }
    }
}
