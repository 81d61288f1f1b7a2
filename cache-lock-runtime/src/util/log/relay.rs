//! Writes the events of a driver on a second thread, since a writer that blocks would otherwise stop
//! all renewals and timeouts. Callers log on their own threads.
//!
//! The driver waits briefly for each event, so a healthy log stays in order, and is complete when
//! the process exits.

use std::{
    cell::RefCell,
    sync::{
        Arc,
        mpsc::{self, SyncSender},
    },
    thread,
    time::{Duration, Instant},
};

use tracing::Value;

use crate::util::{catch_panic::catch_panic, wait_group::WaitGroup};

/// How long the driver waits for the log in each [`PERIOD`]. Even the shortest lease survives this.
/// With more, a blocked log delays renewals further. With less, a slow log gets out of order
/// sooner.
const BUDGET: Duration = Duration::from_millis(50);
const PERIOD: Duration = Duration::from_secs(1);
/// Further events are dropped while the writer blocks.
const CAPACITY: usize = 4096;

type Event = Box<dyn FnOnce() + Send>;

thread_local! {
    static RELAY: RefCell<Option<Relay>> = const { RefCell::new(None) };
}

struct Relay {
    /// Its thread starts with the first event, and ends with the driver.
    queue: Option<SyncSender<Event>>,
    unwritten: Arc<WaitGroup>,
    dropped: u64,
    budget: Duration,
    refilled: Instant,
}

/// Relays the events of this thread from now on, and counts those that are still `unwritten`.
pub(crate) fn install(unwritten: Arc<WaitGroup>) {
    let refilled = Instant::now();
    RELAY.set(Some(Relay { queue: None, unwritten, dropped: 0, budget: BUDGET, refilled }));
}

pub(crate) fn is_installed() -> bool {
    RELAY.try_with(|relay| relay.borrow().is_some()) == Ok(true)
}

pub(crate) fn send(event: Event) {
    RELAY.with_borrow_mut(|relay| relay.as_mut().expect("it is installed").send(event));
}

impl Relay {
    fn send(&mut self, event: Event) {
        if self.queue.is_none() {
            self.queue = start_thread(Arc::clone(&self.unwritten));
        }
        let Some(queue) = &self.queue else { return event() };

        let (writing, written) = mpsc::channel::<()>();
        let unlogged = self.dropped;
        let write = move || {
            if unlogged > 0 {
                super::warn!(unlogged, "events were dropped, since the log is too slow");
            }
            event();
            drop(writing);
        };

        self.unwritten.begin();
        if queue.try_send(Box::new(write)).is_ok() {
            self.dropped = 0;
            self.wait_for(&written);
        } else {
            self.dropped += 1;
            self.unwritten.end();
        }
    }

    fn wait_for(&mut self, written: &mpsc::Receiver<()>) {
        let now = Instant::now();
        if now >= self.refilled + PERIOD {
            self.refilled = now;
            self.budget = BUDGET;
        }

        let _ = written.recv_timeout(self.budget);
        self.budget = self.budget.saturating_sub(now.elapsed());
    }
}

fn start_thread(unwritten: Arc<WaitGroup>) -> Option<SyncSender<Event>> {
    let (queue, events) = mpsc::sync_channel(CAPACITY);
    let write_all = move || {
        for event in events {
            catch_panic(event);
            unwritten.end();
        }
    };

    thread::Builder::new().name("cache-lock-log".to_owned()).spawn(write_all).ok()?;
    Some(queue)
}

/// A field's value that keeps its type when it is copied for the other thread.
pub(crate) trait Field {
    fn copy(&self) -> Box<dyn Value + Send>;
}

macro_rules! fields {
    ($($type:ty),*) => {$(
        impl Field for $type {
            fn copy(&self) -> Box<dyn Value + Send> {
                Box::new(self.to_owned())
            }
        }
    )*};
}
fields!(str, String, i64, u64, usize);

impl<T: Field + ?Sized> Field for &T {
    fn copy(&self) -> Box<dyn Value + Send> {
        T::copy(self)
    }
}

impl<T: Field> Field for Option<T> {
    fn copy(&self) -> Box<dyn Value + Send> {
        Box::new(self.as_ref().map(T::copy))
    }
}

/// Copies the fields of an event one by one into the brackets, and then sends the event.
macro_rules! relayed {
    ($level:ident [$($copied:tt)*] $text:literal $($arguments:tt)*) => {{
        let message = format!($text $($arguments)*);
        $crate::util::log::relay::send(Box::new(move || {
            ::tracing::event!(::tracing::Level::$level, $($copied)* "{message}")
        }))
    }};
    ($level:ident [$($copied:tt)*] $name:ident = %$value:expr, $($rest:tt)*) => {{
        let value = $value.to_string();
        $crate::util::log::relay::relayed!($level [$($copied)* $name = %value,] $($rest)*)
    }};
    ($level:ident $copied:tt $name:ident = ?$value:expr, $($rest:tt)*) => {
        $crate::util::log::relay::relayed!($level $copied $name = %format_args!("{:?}", $value), $($rest)*)
    };
    ($level:ident [$($copied:tt)*] $name:ident = $value:expr, $($rest:tt)*) => {{
        let value = $crate::util::log::relay::Field::copy(&$value);
        $crate::util::log::relay::relayed!($level [$($copied)* $name = value,] $($rest)*)
    }};
}
pub(crate) use relayed;
