//! A task that its caller polls at first, and that moves to the driver if the caller stops doing so.
//!
//! On the driver, each of its steps would have to wake another thread, which takes longer than a request
//! to a near server.

use std::{
    sync::Arc,
    task::{Context, Wake, Waker},
    time::Duration,
};

use futures_util::future::BoxFuture;

use crate::{
    driver::{Alarm, Driver},
    util::{clock::Instant, mutex::Mutex},
};

/// A caller that is parked or blocked delays the others by this time. With less, the writes to a near
/// server would move too.
const LONGEST_STAY: Duration = Duration::from_millis(5);

/// The task moves when this is dropped, and after [`LONGEST_STAY`] in any case.
pub(super) struct Handover {
    shared: Arc<Shared>,
    _alarm: Alarm,
}

struct Shared {
    driver: Arc<Driver>,
    state: Mutex<State>,
}

struct State {
    /// `None` during a poll too, so that the driver never waits for the caller's thread.
    task: Option<BoxFuture<'static, ()>>,
    is_due: bool,
}

impl Handover {
    pub(super) fn new(
        driver: &Arc<Driver>,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let running = driver.running();
        let task = Box::pin(async move {
            let _running = running;
            task.await;
        });

        let state = Mutex::new(State { task: Some(task), is_due: false });
        let shared = Arc::new(Shared { driver: Arc::clone(driver), state });
        let waker = Waker::from(Arc::clone(&shared));
        Self { shared, _alarm: driver.wake_at(Instant::now() + LONGEST_STAY, waker) }
    }

    /// Polls the task, unless it has ended or moved.
    pub(super) fn poll(&self, context: &mut Context<'_>) {
        let Some(mut task) = self.shared.state.lock().task.take() else { return };

        if task.as_mut().poll(context).is_pending() {
            self.shared.update(|state| state.task = Some(task));
        }
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        self.shared.update(|state| state.is_due = true);
    }
}

impl Shared {
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let due = if state.is_due { state.task.take() } else { None };
        drop(state);

        if let Some(task) = due {
            self.driver.spawn_background(task);
        }
    }
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.update(|state| state.is_due = true);
    }
}
