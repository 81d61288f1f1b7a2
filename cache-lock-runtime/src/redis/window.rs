//! How many requests are in flight over one connection.
//!
//! A server carries requests out one after the other, so beyond a small number in flight each further
//! one only waits, and an attempt that counts from its sending runs out in that wait. The window keeps
//! the number near the least that keeps the server busy. Requests without room stand in a backlog, first
//! come, first served, releases before acquisitions. Renewals are few, and pass the window by.

use std::{
    collections::BTreeMap,
    fmt, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use crate::{
    driver::Driver,
    telemetry::metrics::{ConnectionMetrics, Counted},
    util::{
        clock::Instant,
        mutex::{Mutex, MutexGuard},
        signal::wake_all,
        unharmed::unharmed,
    },
};

/// The purpose of a request. Releases are sent first: the waiters of a lock wait for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Releases,
    Acquires,
}

/// A request whose turn has come, and whose future stays unpolled, loses its room when a request whose turn came this
/// much later has taken it. It joins the backlog again when it is polled.
const SKIPPED: Duration = Duration::from_millis(10);
/// A blocked runtime polls no request: then the room is lost when no request has taken a turn for this long. A busy
/// runtime gets to all of them, however long that takes.
const BLOCKED: Duration = Duration::from_millis(100);

/// The requests in flight over one connection, and those that are still to be sent.
pub(super) struct Window {
    driver: Arc<Driver>,
    metrics: ConnectionMetrics,
    state: Mutex<Traffic>,
}

struct Traffic {
    /// With those whose turn it is.
    in_flight: usize,
    /// The number of requests answered so far.
    answered: u64,
    limit: Limit,
    /// The wakers of the requests that wait for room.
    backlog: [BTreeMap<u64, Waker>; 2],
    /// The requests that were given room and are unpolled since, by their serial numbers, and when.
    turns: BTreeMap<u64, Instant>,
    /// When a turn was taken last.
    last_taken_at: Instant,
    /// When the newest of the turns that were taken had come.
    newest_taken_turn: Instant,
    serial: u64,
    /// A task of the driver takes back the room of callers that are not polled.
    watched: bool,
    closed: bool,
}

/// Whether a request finds room.
pub(super) enum Room {
    /// It may be sent now.
    Now(Permit),
    Full,
    /// The connection is not in use any more.
    Closed,
}

impl Window {
    pub(super) fn new(driver: Arc<Driver>, metrics: ConnectionMetrics) -> Arc<Self> {
        Arc::new(Self { driver, metrics, state: Mutex::new(Traffic::new()) })
    }

    /// Room for a request, if there is any and no earlier request waits for it.
    pub(super) fn enter(self: &Arc<Self>, lane: Lane) -> Room {
        let mut state = self.state.lock();
        if state.closed {
            return Room::Closed;
        }
        if state.has_room() && !state.is_awaited(lane) {
            state.in_flight += 1;
            drop(state);
            return Room::Now(Permit::new(Arc::clone(self)));
        }
        state.limit.reached();
        Room::Full
    }

    /// Waits for room. `None` if the connection is not in use any more.
    ///
    /// # Cancel safety
    /// Dropped, it leaves the backlog.
    pub(super) fn turn(self: &Arc<Self>, lane: Lane) -> Admission {
        Admission {
            window: Arc::clone(self),
            lane,
            serial: None,
            _in_backlog: self.metrics.request_in_backlog(),
        }
    }

    /// The number of requests that were answered so far.
    pub(super) fn answered(&self) -> u64 {
        self.state.lock().answered
    }

    /// The least time that an answer has taken lately; zero if there was none yet.
    pub(super) fn latency(&self) -> Duration {
        self.state.lock().limit.base.unwrap_or_default()
    }

    /// The connection is not used any more: what was not sent is not sent.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let backlog = mem::take(&mut state.backlog);
        drop(state);
        wake_all(backlog.into_iter().flat_map(BTreeMap::into_values));
    }

    /// A request was not answered in time: the server has enough to do.
    pub(super) fn overdue(&self) {
        self.state.lock().limit.overdue();
    }

    /// A request is answered that was sent then, or is given up.
    fn leave(&self, answered: Option<Instant>) {
        let mut state = self.state.lock();
        state.in_flight -= 1;
        if let Some(sent) = answered {
            state.answered += 1;
            let waiting = state.is_awaited(Lane::Acquires);
            let in_flight = state.in_flight;
            state.limit.answered(Instant::now(), sent, in_flight, waiting);
        }
        give_turns(state);
    }

    /// Has the driver look after those whose turn comes, while any wait.
    fn watch(self: &Arc<Self>, mut state: MutexGuard<'_, Traffic>) {
        if mem::replace(&mut state.watched, true) {
            return;
        }
        drop(state);
        let Some(runtime) = self.driver.handle() else { return };
        let window = Arc::clone(self);
        runtime.spawn(async move {
            loop {
                window.driver.sleep_until(Instant::now() + SKIPPED).await;
                let mut state = window.state.lock();
                state.take_back(Instant::now());
                if state.backlog.iter().all(BTreeMap::is_empty) {
                    state.watched = false;
                    return;
                }
                give_turns(state);
            }
        });
    }
}

/// Gives waiting requests their turns while there is room.
fn give_turns(mut state: MutexGuard<'_, Traffic>) {
    // Usually at most one request gets a turn, and needs no list.
    let Some(first) = state.next() else { return };
    let more: Vec<_> = std::iter::from_fn(|| state.next()).collect();
    drop(state);
    wake_all(std::iter::once(first).chain(more));
}

impl Traffic {
    fn new() -> Self {
        let never = Instant::from_nanos(0);
        Self {
            in_flight: 0,
            answered: 0,
            limit: Limit::default(),
            backlog: Default::default(),
            turns: BTreeMap::new(),
            last_taken_at: never,
            newest_taken_turn: never,
            serial: 0,
            watched: false,
            closed: false,
        }
    }

    fn has_room(&self) -> bool {
        self.in_flight < self.limit.size()
    }

    /// Whether the backlog has requests that come before one of this lane.
    fn is_awaited(&self, lane: Lane) -> bool {
        let releases = !self.backlog[Lane::Releases as usize].is_empty();
        let acquires = !self.backlog[Lane::Acquires as usize].is_empty();
        releases || lane == Lane::Acquires && acquires
    }

    /// Gives the next waiting request its turn, if there is room.
    fn next(&mut self) -> Option<Waker> {
        if !self.has_room() {
            return None;
        }
        let (serial, waker) = self.backlog.iter_mut().find(|lane| !lane.is_empty())?.pop_first()?;
        self.in_flight += 1;
        self.turns.insert(serial, Instant::now());
        Some(waker)
    }

    fn take_back(&mut self, now: Instant) {
        let before = self.turns.len();
        let (last_taken_at, newest_taken_turn) = (self.last_taken_at, self.newest_taken_turn);
        self.turns.retain(|_, &mut given| {
            newest_taken_turn < given + SKIPPED && now < last_taken_at.max(given) + BLOCKED
        });
        self.in_flight -= before - self.turns.len();
    }
}

impl fmt::Debug for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        f.debug_struct("Window")
            .field("in_flight", &state.in_flight)
            .field("limit", &state.limit)
            .field("backlog", &state.backlog.iter().map(BTreeMap::len).sum::<usize>())
            .finish_non_exhaustive()
    }
}

/// Room for one request, until it is answered or given up.
#[must_use]
pub(super) struct Permit {
    window: Arc<Window>,
    sent: Instant,
    answered: bool,
    _in_flight: Counted,
}

impl Permit {
    fn new(window: Arc<Window>) -> Self {
        let in_flight = window.metrics.request_in_flight();
        Self { window, sent: Instant::now(), answered: false, _in_flight: in_flight }
    }

    /// The request was answered.
    pub(super) fn answered(mut self) {
        self.answered = true;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.window.leave(self.answered.then_some(self.sent));
    }
}

/// See [`Window::turn`].
#[must_use]
pub(super) struct Admission {
    window: Arc<Window>,
    lane: Lane,
    /// Its place in the order of the backlog, once it was polled.
    serial: Option<u64>,
    _in_backlog: Counted,
}

impl Future for Admission {
    type Output = Option<Permit>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Permit>> {
        // Cloned and dropped outside of the lock, as both run code of the waker's.
        let mut waker = context.waker().clone();
        let window = Arc::clone(&self.window);
        let mut state = window.state.lock();
        let serial = *self.serial.get_or_insert_with(|| {
            state.serial += 1;
            state.serial
        });
        if let Some(given) = state.turns.remove(&serial) {
            state.last_taken_at = Instant::now();
            state.newest_taken_turn = state.newest_taken_turn.max(given);
            self.serial = None;
            drop(state);
            return Poll::Ready(Some(Permit::new(window)));
        }
        if state.closed {
            return Poll::Ready(None);
        }
        if let Some(before) = state.backlog[self.lane as usize].get_mut(&serial) {
            mem::swap(before, &mut waker);
            drop(state);
            return Poll::Pending;
        }
        // It comes for the first time, or has missed its turn. There may be room by now.
        if state.has_room() && !state.is_awaited(self.lane) {
            state.in_flight += 1;
            self.serial = None;
            drop(state);
            return Poll::Ready(Some(Permit::new(window)));
        }
        state.limit.reached();
        state.backlog[self.lane as usize].insert(serial, waker);
        window.watch(state);
        Poll::Pending
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let Some(serial) = self.serial else { return };
        let mut state = self.window.state.lock();
        let waker = state.backlog[self.lane as usize].remove(&serial);
        if state.turns.remove(&serial).is_some() {
            state.in_flight -= 1;
            give_turns(state);
        } else {
            drop(state);
        }
        unharmed(|| drop(waker));
    }
}

/// The window's size: as many requests as keep the server busy, and some more.
///
/// The difference between the least latency and the mean one tells how many of the requests in flight
/// wait for each other (L. Brakmo, L. Peterson, *TCP Vegas*, 1995). The least one is measured anew from
/// time to time with few in flight, or a queue that never drains would pass for distance (N. Cardwell
/// et al., *BBR*, 2016).
#[derive(Debug)]
struct Limit {
    size: usize,
    /// The least latency, and since when it is known.
    base: Option<Duration>,
    base_since: Instant,
    /// The base is being measured: since when few are in flight, once they are.
    measuring: Option<Option<Instant>>,
    /// Start of the epoch whose answers are counted.
    epoch: Instant,
    answers: u32,
    /// The sum over these answers.
    latencies: Duration,
    /// A request has found no room in this epoch.
    full: bool,
    /// The size was never large enough yet.
    starting: bool,
}

/// The size while the base is measured.
const MEASURING: usize = 2;
const SMALLEST: usize = 16;
const FIRST: usize = 256;
const LARGEST: usize = 16 * 1024;

/// The window grows while fewer requests wait for each other than this, or than a quarter of the window, whichever is
/// more.
const FEW: usize = 192;
/// It shrinks when more wait than this, and than half of the window.
const MANY: usize = 512;

/// The greatest factor by which it grows at once, until it was large enough for the first time, and later.
const FIRST_GROWTH: f64 = 8.0;
const GROWTH: f64 = 2.0;

/// It shrinks as well when the mean latency exceeds the least by this time, or by half of the least: the
/// shortest attempt is 50 ms.
const LONG: Duration = Duration::from_millis(20);

/// When the mean latency exceeds the least by this time, the window shrinks to its half: the usual attempt lasts no
/// longer, and the next look comes as late.
const FAR_TOO_LONG: Duration = Duration::from_secs(1);

/// The age at which the base is measured anew.
const BASE_LASTS: Duration = Duration::from_secs(10);

impl Default for Limit {
    fn default() -> Self {
        Self {
            size: FIRST,
            base: None,
            base_since: Instant::from_nanos(0),
            measuring: None,
            epoch: Instant::from_nanos(0),
            answers: 0,
            latencies: Duration::ZERO,
            full: false,
            starting: true,
        }
    }
}

impl Limit {
    fn size(&self) -> usize {
        if self.measuring.is_some() { MEASURING } else { self.size }
    }

    /// A request has found no room.
    fn reached(&mut self) {
        self.full = true;
    }

    /// A request that was sent then was answered now. `waiting`: others are still to be sent.
    fn answered(&mut self, now: Instant, sent: Instant, in_flight: usize, waiting: bool) {
        let latency = now - sent;
        if let Some(since) = &mut self.measuring {
            match since {
                None if in_flight < MEASURING => *since = Some(now),
                Some(since) if *since <= sent => self.measured(now, latency),
                _ => {}
            }
            return;
        }
        match self.base {
            Some(base) if latency >= base => {
                if self.base_since + BASE_LASTS <= now {
                    if waiting {
                        self.measuring = Some(None);
                    } else {
                        self.measured(now, latency);
                    }
                }
            }
            _ => self.measured(now, latency),
        }
        self.full |= waiting;
        self.answers += 1;
        self.latencies += latency;
        // The first answer to a request of this epoch ends it. Of a burst the first answers are the fastest, so it
        // lasts for as many as were in flight, or twice as long where requests are given up.
        let is_told = !self.full || self.answers as usize >= self.size;
        if self.epoch <= sent && (is_told || self.epoch + latency <= sent) {
            self.adapt();
            self.begin(now);
        }
    }

    fn measured(&mut self, now: Instant, latency: Duration) {
        self.base = Some(latency);
        self.base_since = now;
        if self.measuring.take().is_some() {
            self.begin(now);
        }
    }

    fn begin(&mut self, now: Instant) {
        self.epoch = now;
        (self.answers, self.latencies, self.full) = (0, Duration::ZERO, false);
    }

    fn adapt(&mut self) {
        let mean = (self.latencies / self.answers.max(1)).max(Duration::from_nanos(1));
        let base = self.base.unwrap_or_default().min(mean);
        if !self.full && self.size <= MANY && mean - base <= LONG {
            return; // The branches below would change nothing.
        }
        let moving = self.size as f64 * base.as_secs_f64() / mean.as_secs_f64();
        let waiting = self.size.saturating_sub(moving as usize);
        let (delay, long) = (mean - base, LONG.max(base / 2));
        if waiting > MANY.max(self.size / 2) || delay > long {
            let less = if delay > FAR_TOO_LONG { self.size / 2 } else { self.size / 8 };
            self.size = (self.size - less).max(SMALLEST);
            self.starting &= !self.full;
        } else if self.full {
            // How many wait, and how long, in parts of what is still few and short. Both rise with the size.
            let few = FEW.max(self.size / 4);
            let load = (waiting as f64 / few as f64).max(2.0 * delay.div_duration_f64(long));
            if load < 1.0 {
                let most = if self.starting { FIRST_GROWTH } else { GROWTH };
                let size = self.size as f64 * (1.0 / load).min(most);
                self.size = (size as usize).max(self.size + self.size / 8).min(LARGEST);
            } else {
                self.starting = false;
            }
        }
    }

    fn overdue(&mut self) {
        self.starting = false;
        self.size = (self.size - self.size / 8).max(SMALLEST);
    }
}

#[cfg(test)]
mod tests;
