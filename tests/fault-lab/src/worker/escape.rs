//! Reentrant calls that escape: the outer body polls them, and then spawns or returns them
//! unfinished.
//!
//! A started body with `on_lost = "finish"` keeps the lock, so it is an ordinary section. Any other
//! body may be dropped long after the release, so each of its polls is a section of its own. The
//! rule on overlaps judges both. Since an overlap needs another holder, each call also reports
//! whether its body was polled when it must not be.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::Poll,
    time::Duration,
};

use cache_lock::{LockError, LockGuard, LockKey, LockOptions, OnLost};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::{sleep, timeout};

use super::{
    plan::Plan,
    section::{Caller, valid_until},
};
use crate::{
    clock::{self, nanos},
    wire::{Begun, Escape, Report},
};

/// The time between two polls of an inner body, and the unit of the outer body's pauses.
const STEP: Duration = Duration::from_millis(1);

/// The progress of the outer call.
#[derive(Default)]
struct Outer {
    body_has_ended: AtomicBool,
    call_has_ended: AtomicBool,
}

/// Sets the flag when it is dropped, so also when its future is cancelled.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

impl Caller {
    /// Two inner calls escape together: the first has started its body, and the second waits for
    /// its turn.
    pub(super) async fn escape(
        &self,
        key: LockKey,
        options: LockOptions,
        plan: Plan,
        random: &mut ChaCha8Rng,
    ) -> Result<(), LockError> {
        let outer = Arc::new(Outer::default());
        // The inner bodies must outlast the outer one.
        let plan = Plan { hold: plan.hold + 5 * STEP, ..plan };

        let mut draw_call = || {
            let on_lost = if random.random() { OnLost::Finish } else { OnLost::Cancel };
            let options = options.reentrant(true).on_lost(on_lost);
            self.clone().inner_call(key.clone(), options, on_lost, plan, Arc::clone(&outer))
        };
        let first = draw_call();
        let second = draw_call();
        let mut inner = Box::pin(async move {
            tokio::join!(biased; first, second);
        });

        let [polls_again, spawns, lingers]: [bool; 3] = random.random();
        let body = async |_: &LockGuard| {
            let _ends = SetOnDrop(&outer.body_has_ended);
            let polled = poll_fn(|context| Poll::Ready(inner.as_mut().poll(context))).await;
            if polled.is_ready() || polls_again && timeout(2 * STEP, &mut inner).await.is_ok() {
                return None;
            }

            if !spawns {
                return Some(inner);
            }
            tokio::spawn(inner);
            // The outer body may then end during a poll on another thread.
            if lingers {
                sleep(STEP).await;
            }
            None
        };

        let returned = {
            let _ends = SetOnDrop(&outer.call_has_ended);
            self.locks.run(key, &options, body).await?
        };
        if let Some(inner) = returned {
            inner.await;
        }
        Ok(())
    }

    async fn inner_call(
        self,
        key: LockKey,
        options: LockOptions,
        on_lost: OnLost,
        plan: Plan,
        outer: Arc<Outer>,
    ) {
        // Read before each poll of the call. A poll that is under way when the outer call ends has
        // begun in time.
        let is_late = AtomicBool::new(false);
        let called = clock::now();

        // This is not the body's value, which `Lost` could replace.
        let ran_late = AtomicBool::new(false);
        let body = async |guard: &LockGuard| {
            if on_lost == OnLost::Finish {
                ran_late.store(is_late.load(SeqCst), SeqCst);
                return self.section(guard, None, plan, called, false).await;
            }

            loop {
                self.step(guard, plan);
                if is_late.load(SeqCst) || clock::now() >= called + nanos(plan.hold) {
                    return ran_late.store(is_late.load(SeqCst), SeqCst);
                }
                sleep(STEP).await;
            }
        };

        let mut call = pin!(self.locks.run(key, &options, body));
        let outcome = poll_fn(|context| {
            is_late.store(outer.call_has_ended.load(SeqCst), SeqCst);
            call.as_mut().poll(context)
        });
        if outcome.await.is_err_and(|error| !error.is_lost()) {
            return;
        }

        if outer.body_has_ended.load(SeqCst) {
            let finishes = on_lost == OnLost::Finish;
            let ran_late = ran_late.load(SeqCst);
            let escape = Escape { key: plan.key, at: clock::now(), finishes, ran_late };
            self.link.send(&Report::Escaped(escape));
        }
    }

    /// Reports a section that ends within the current poll.
    fn step(&self, guard: &LockGuard, plan: Plan) {
        let now = clock::now();
        drop(self.link.begin(Begun {
            is_renewed: false,
            kind: plan.kind,
            key: plan.key,
            token: None,
            called: now,
            begin: now,
            bound: 0,
            valid_until: valid_until(|| guard.remaining()),
            kept_until: 0,
            expire: nanos(plan.expire),
        }));
    }
}
