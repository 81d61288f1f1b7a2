//! A caller that waits for a lock.

use std::{
    fmt, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use super::{error::BackendError, kind::Contention, label::Label, lease::Lease, options::Settings};
use crate::util::{clock::Instant, mutex::Mutex};

/// Why a waiter did not get the lock.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// Another caller holds the lock. `holder` names its process, if that is known.
    Busy { no_expiry: bool, holder: Option<Arc<str>>, label: Option<Label>, cause: Contention },
    /// The request has failed.
    Backend(BackendError),
    /// The manager has shut down.
    ShutDown,
    /// The waiter has left the queue because its offer has ended or it was woken. Its caller, who
    /// was woken at this time, joins again when it is polled.
    Missed(Instant),
    /// Like `Missed`, but another caller of this manager has the lease or an offer of it.
    Displaced(Instant, Contention),
}

impl Refusal {
    /// The lock is taken by an unknown holder.
    pub(crate) const BUSY: Self = Self::because(Contention::Holder);

    /// The lock is taken, and no holder is known by name.
    pub(crate) const fn because(cause: Contention) -> Self {
        Self::Busy { no_expiry: false, holder: None, label: None, cause }
    }
}

pub(crate) struct Waiter {
    pub(crate) settings: Settings,
    /// Until when it waits for another holder: the end of its `timeout`.
    pub(crate) wait_deadline: Instant,
    /// Until when it waits for a response. Even a zero timeout allows one attempt.
    pub(crate) response_deadline: Instant,
    /// When its call began.
    pub(crate) arrived: Instant,
    /// How long its caller took to be polled after the last wake-up, if it has
    /// [missed](Refusal::Missed) an offer.
    pub(crate) delay: Option<Duration>,
    /// When and how its caller was [displaced](Refusal::Displaced), if it has joined again promptly.
    /// A queue of permits may be idle in between, and then forgets that contention.
    pub(crate) displaced: Option<(Instant, Contention)>,
    /// The time of the first wake-up since the last poll, in nanoseconds; 0 if there was none.
    woken: AtomicU64,
    /// It has missed an offer, and no other caller has been seen to want the lock since.
    has_missed_alone: AtomicBool,
    /// Its position in the queue. Read and written under the key's mutex.
    serial: AtomicU64,
    state: Mutex<WaiterState>,
}

enum WaiterState {
    Waiting(Option<Waker>),
    Resolved(Result<Arc<Lease>, Refusal>),
    /// The outcome has been taken, or the future was dropped.
    Done,
}

impl WaiterState {
    /// Ends the wait, and moves the outcome out if there is one.
    fn finish(&mut self) -> Option<Result<Arc<Lease>, Refusal>> {
        match mem::replace(self, Self::Done) {
            Self::Resolved(outcome) => Some(outcome),
            Self::Waiting(_) | Self::Done => None,
        }
    }
}

impl Waiter {
    pub(crate) fn new(
        settings: Settings,
        wait_deadline: Instant,
        response_deadline: Instant,
    ) -> Self {
        Self {
            settings,
            wait_deadline,
            response_deadline,
            arrived: Instant::from_nanos(0),
            delay: None,
            displaced: None,
            woken: AtomicU64::new(0),
            has_missed_alone: AtomicBool::new(false),
            serial: AtomicU64::new(0),
            state: Mutex::new(WaiterState::Waiting(None)),
        }
    }

    pub(crate) fn of_call(self, arrived: Instant, delay: Option<Duration>) -> Self {
        Self { arrived, delay, ..self }
    }

    /// Notes a wake-up, and returns the first one that its caller has not reacted to.
    pub(crate) fn woken_since(&self, now: Instant) -> Instant {
        match self.woken.load(Ordering::Relaxed) {
            0 => {
                self.woken.store(now.as_nanos(), Ordering::Relaxed);
                now
            }
            earlier => Instant::from_nanos(earlier),
        }
    }

    /// When it sends a last request: at its timeout, or earlier if the response could not arrive by
    /// `response_deadline`.
    pub(crate) fn last_try(&self) -> Instant {
        self.wait_deadline.min(self.response_deadline - self.settings.slack())
    }

    pub(crate) fn serial(&self) -> u64 {
        self.serial.load(Ordering::Relaxed)
    }

    pub(crate) fn set_serial(&self, serial: u64) {
        self.serial.store(serial, Ordering::Relaxed);
    }

    /// Hands the waiter a lease, or refuses it. Returns the waker to be woken.
    pub(crate) fn resolve(&self, outcome: Result<Arc<Lease>, Refusal>) -> Option<Waker> {
        match mem::replace(&mut *self.state.lock(), WaiterState::Resolved(outcome)) {
            WaiterState::Waiting(waker) => waker,
            WaiterState::Resolved(_) | WaiterState::Done => None,
        }
    }

    /// Records that the future was dropped. Returns a lease that was handed to the waiter and not
    /// taken.
    pub(crate) fn leave(&self) -> Option<Arc<Lease>> {
        self.state.lock().finish()?.ok()
    }

    /// Takes an offered lease back, unless the future has taken it. The waiter then waits again, or
    /// gets `refusal`.
    pub(crate) fn withdraw_offer(&self, refusal: Option<Refusal>) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        let WaiterState::Resolved(Ok(lease)) = &*state else { return None };
        let lease = Arc::clone(lease);

        self.has_missed_alone.store(refusal.is_none(), Ordering::Relaxed);
        *state = match refusal {
            Some(refusal) => WaiterState::Resolved(Err(refusal)),
            None => WaiterState::Waiting(None),
        };
        Some(lease)
    }

    /// Notes that another manager has the lock. Returns whether the waiter had been alone.
    pub(crate) fn meet_rival(&self) -> bool {
        self.has_missed_alone.swap(false, Ordering::Relaxed)
    }

    /// Corrects a refusal that only the waiter's own offers, and the yields between them, have
    /// caused. Contention would make its caller skip a job that no other caller runs.
    pub(crate) fn explain(&self, refusal: Refusal) -> Refusal {
        match refusal {
            Refusal::Busy { .. } if self.has_missed_alone.load(Ordering::Relaxed) => {
                Refusal::Missed(Instant::now())
            }
            refusal => refusal,
        }
    }

    /// Takes the lease that it was handed, if its future has not taken it yet.
    pub(crate) fn take_handed(&self) -> Option<Arc<Lease>> {
        let mut state = self.state.lock();
        if !matches!(*state, WaiterState::Resolved(Ok(_))) {
            return None;
        }

        state.finish()?.ok()
    }

    /// Whether the waiter was handed a lease or refused.
    pub(crate) fn is_resolved(&self) -> bool {
        matches!(&*self.state.lock(), WaiterState::Resolved(_) | WaiterState::Done)
    }

    pub(crate) fn has_untaken_lease(&self) -> bool {
        matches!(&*self.state.lock(), WaiterState::Resolved(Ok(_)))
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(&*self.state.lock(), WaiterState::Resolved(Err(_)))
    }

    /// Takes the stored waker. The next poll stores another one.
    pub(crate) fn take_waker(&self) -> Option<Waker> {
        match &mut *self.state.lock() {
            WaiterState::Waiting(waker) => waker.take(),
            _ => None,
        }
    }

    /// Wakes the task when the outcome is known, at once if it already is.
    pub(crate) fn wake_when_resolved(&self, context: &Context<'_>) {
        let mut waker = Some(context.waker().clone());
        if let WaiterState::Waiting(before) = &mut *self.state.lock() {
            mem::swap(before, &mut waker);
            return;
        }

        context.waker().wake_by_ref();
    }

    pub(crate) fn poll_outcome(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Arc<Lease>, Refusal>> {
        // Cloned and dropped outside of the mutex, since both run the caller's code.
        let mut waker = Some(context.waker().clone());

        let mut state = self.state.lock();
        if let WaiterState::Waiting(before) = &mut *state {
            mem::swap(before, &mut waker);
            self.woken.store(0, Ordering::Relaxed);
            return Poll::Pending;
        }

        state.finish().map_or(Poll::Pending, Poll::Ready)
    }
}

impl fmt::Debug for Waiter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Waiter").field("wait_deadline", &self.wait_deadline).finish_non_exhaustive()
    }
}
