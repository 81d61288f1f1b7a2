//! The link between a `finish_bodies` future, here called a *request*, and the bodies inside it.
//!
//! While a request is polled, it is on a stack of its task, and a body that starts registers with it.
//! That body hides the request from its own calls, since they end with it anyway.
//!
//! A group runs in a task of its own, which no request can see. So that task is a request too, which
//! its last caller drops.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use super::renewer::LONG_HOLD;
use crate::{
    driver::Driver,
    types::{key::LockKey, options::Settings},
    util::{
        clock::Instant,
        mutex::Mutex,
        signal::Signal,
        task_stack::{self, Pushed, TaskStack},
    },
};

/// How long a stopped call waits for the end of its request once no body runs.
const LAST_WAIT: Duration = Duration::from_millis(100);

thread_local! {
    /// `None` hides the requests below it.
    static REQUESTS: TaskStack<Option<Arc<Request>>> = const { TaskStack::new() };
}

#[derive(Default)]
pub(crate) struct Request {
    bodies: Mutex<BTreeMap<u64, Body>>,
    /// When its caller dropped it, and a driver for the timers from then on.
    dropped: OnceLock<(Instant, Arc<Driver>)>,
    /// A body may have moved to another task, and then ends without a poll of the request.
    body_ended: Signal,
    /// Its caller has dropped it, whether or not a body was running.
    is_abandoned: AtomicBool,
    /// For a group, the requests of its calls.
    of_calls: Vec<Arc<Self>>,
}

#[derive(Clone)]
pub(crate) struct Body {
    pub(crate) driver: Arc<Driver>,
    pub(crate) key: LockKey,
    acquired: Instant,
    max_hold: Option<Duration>,
    expire: Duration,
}

impl Body {
    /// How long it may run: from its acquisition with `max_hold`, and otherwise from the drop.
    fn time(&self) -> Duration {
        self.max_hold.unwrap_or(self.expire * LONG_HOLD)
    }

    fn end(&self, dropped: Instant) -> Instant {
        self.max_hold.map_or(dropped, |_| self.acquired) + self.time()
    }
}

impl Request {
    pub(crate) fn of_group(of_calls: Vec<Arc<Self>>) -> Self {
        Self { of_calls, ..Self::default() }
    }

    /// Makes this the request of the running code, until the result is dropped.
    pub(crate) fn enter(self: &Arc<Self>) -> Pushed<Option<Arc<Self>>> {
        task_stack::push(&REQUESTS, [Some(Arc::clone(self))])
    }

    pub(crate) fn has_bodies(&self) -> bool {
        !self.bodies.lock().is_empty()
    }

    /// Returns false if the request can end at once, as it can if no body runs.
    pub(crate) fn mark_dropped(&self) -> bool {
        self.is_abandoned.store(true, Ordering::Release);

        // Timeouts inside their requests have dropped all calls of this group. They would end any
        // other body too.
        let goes_on = |request: &Arc<Self>| !request.is_abandoned.load(Ordering::Acquire);
        if !self.of_calls.is_empty() && self.of_calls.iter().all(goes_on) {
            return false;
        }

        let bodies = self.bodies.lock();
        let Some(body) = bodies.values().next() else { return false };

        self.dropped.get_or_init(|| (Instant::now(), Arc::clone(&body.driver)));
        true
    }

    /// After the drop, waits until no body runs. If the time of all bodies passes first, it returns
    /// the last of them.
    pub(crate) async fn wait_for_bodies(&self) -> Option<Body> {
        let (dropped, driver) = self.dropped.get()?;
        let end = |body: &Body| body.end(*dropped);

        // A call that was already waiting at the drop may start a body with more time.
        loop {
            let body_ended = self.body_ended.notified();
            let last = self.bodies.lock().values().max_by_key(|body| end(body))?.clone();
            if Instant::now() >= end(&last) {
                return Some(last);
            }

            driver.within(end(&last), body_ended).await;
        }
    }

    async fn stop_call(self: Arc<Self>) {
        let Some((dropped, driver)) = self.dropped.get() else { return };
        let expire = self.bodies.lock().values().map(|body| body.expire).max().unwrap_or_default();
        let time = self.bodies.lock().values().map(Body::time).max().unwrap_or_default();

        // A body that is still running after a while may depend on this call, as in a buffered stream
        // that is polled only between calls. The call then goes on, if half of the time is left for it.
        // That time is limited even with a long `max_hold`, or a loop of such calls would go on.
        let is_early = Instant::now() < *dropped + time.min(expire * LONG_HOLD) / 2;
        let until = if is_early { *dropped + expire / 10 } else { Instant::FAR };
        if driver.within(until, self.wait_for_bodies()).await.is_none() {
            return;
        }

        // The request is dropped here, unless this call blocks its task, as in `block_on`. It must
        // then go on, or the thread would hang.
        driver.sleep_until(Instant::now() + LAST_WAIT).await;
    }
}

/// The request of the running code.
pub(crate) fn current() -> Option<Arc<Request>> {
    task_stack::read(&REQUESTS, |requests| requests.next().cloned().flatten())
}

/// Keeps the calls of the running code from seeing its request, until the result is dropped.
pub(crate) fn hide_request() -> Pushed<Option<Arc<Request>>> {
    task_stack::push(&REQUESTS, [None])
}

/// Whether the running code belongs to a dropped request, and to none of its protected bodies.
pub(crate) fn is_in_dropped_request() -> bool {
    current().is_some_and(|request| request.dropped.get().is_some())
}

/// Stops a new call of a dropped request. Otherwise a loop of calls could always have a running body,
/// and would never end.
pub(crate) async fn stop_if_dropped() {
    if let Some(request) = current().filter(|request| request.dropped.get().is_some()) {
        // Boxed, so that the user's future stays small.
        Box::pin(request.stop_call()).await;
    }
}

/// Makes the request wait for a body, until it is dropped.
pub(crate) struct Protected {
    request: Arc<Request>,
    number: u64,
}

impl Protected {
    /// Returns `None` outside a request, and for a body that its policy does not protect.
    pub(crate) fn begin(
        driver: &Arc<Driver>,
        key: &LockKey,
        settings: &Settings,
        acquired: Instant,
    ) -> Option<Self> {
        let request = current().filter(|_| settings.policy().is_protected)?;
        let Settings { max_hold, expire, .. } = *settings;
        let body =
            Body { driver: Arc::clone(driver), key: key.clone(), acquired, max_hold, expire };

        let mut bodies = request.bodies.lock();
        let number = bodies.last_key_value().map_or(0, |(last, _)| last + 1);
        bodies.insert(number, body);
        drop(bodies);

        Some(Self { request, number })
    }

    pub(crate) fn has_caller_left(&self) -> bool {
        self.request.dropped.get().is_some()
    }
}

impl Drop for Protected {
    fn drop(&mut self) {
        let _ended = self.request.bodies.lock().remove(&self.number);
        self.request.body_ended.notify();
    }
}
