//! Notices a leader that is no longer polled before its computation has begun.
//!
//! The lead then becomes free again, so a flight may have several leaders. Its lock lets only one
//! compute at a time, and the first outcome counts for all.

use std::{
    future::poll_fn,
    mem,
    pin::pin,
    sync::{Arc, Weak},
    task::{Context, Wake, Waker},
};

use super::{
    caller::Leader,
    flight::{Flight, LEAD_TIMEOUT},
};
use crate::{
    driver::{Alarm, Driver},
    util::{clock::Instant, mutex::Mutex},
};

impl Leader<'_> {
    /// Awaits a step before the computation. If the leader is woken and then not polled for
    /// [`LEAD_TIMEOUT`], another caller may lead too.
    pub(crate) async fn watched<F: Future>(&self, step: F) -> F::Output {
        let watchdog = Arc::new(Watchdog {
            flight: Arc::downgrade(&self.caller.flight),
            driver: Arc::clone(self.driver),
            task: Mutex::new(Waker::noop().clone()),
            alarm: Mutex::default(),
        });
        let waker = Waker::from(Arc::new(OnWake(Arc::downgrade(&watchdog))));

        let mut step = pin!(step);
        poll_fn(|context| {
            watchdog.note_poll(context.waker().clone());
            step.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }
}

struct Watchdog {
    /// The waking thread holds the watchdog for a moment. If that kept the flight alive, the leader would
    /// have to clone its value, and the driver might run the value's destructor.
    flight: Weak<Flight>,
    driver: Arc<Driver>,
    task: Mutex<Waker>,
    /// Set from a wake-up until the next poll.
    alarm: Mutex<Option<Alarm>>,
}

impl Watchdog {
    fn note_poll(&self, task: Waker) {
        // Dropping a waker runs the caller's code, so that happens outside the mutex.
        let _previous = mem::replace(&mut *self.task.lock(), task);
        *self.alarm.lock() = None;
    }
}

struct OnWake(Weak<Watchdog>);

impl Wake for OnWake {
    fn wake(self: Arc<Self>) {
        let Some(watchdog) = self.0.upgrade() else { return };

        let mut alarm = watchdog.alarm.lock();
        if alarm.is_none() {
            let on_alarm = Arc::new(OnAlarm(Weak::clone(&self.0)));
            *alarm = Some(watchdog.driver.wake_at(Instant::now() + LEAD_TIMEOUT, on_alarm.into()));
        }
        drop(alarm);

        let task = watchdog.task.lock().clone();
        task.wake();
    }
}

struct OnAlarm(Weak<Watchdog>);

impl Wake for OnAlarm {
    fn wake(self: Arc<Self>) {
        if let Some(watchdog) = self.0.upgrade()
            && let Some(flight) = watchdog.flight.upgrade()
        {
            flight.free_lead(&watchdog.driver);
        }
    }
}
