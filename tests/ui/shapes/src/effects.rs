//! What a body can do. Each effect is recorded, with whether the lock was held at that time.

use std::{
    cell::RefCell,
    fmt,
    future::Future,
    pin::{Pin, pin},
    task::{Context, Poll, Waker},
};

use cache_lock::{LockError, LockManager};
pub(crate) use tokio::task::yield_now as pause;

pub(crate) const ID: u32 = 7;
pub(crate) const KEY: &str = "shape:7";

thread_local! {
    static LOCKS: LockManager = LockManager::in_memory();
    pub(crate) static EVENTS: RefCell<Vec<Event>> = const { RefCell::new(Vec::new()) };
}

pub(crate) type Answer = Result<Vec<u32>, Failure>;

#[derive(Debug, PartialEq)]
pub(crate) enum Failure {
    Contended,
    OfBody,
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        assert!(error.is_contended(), "{error}");
        Self::Contended
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    Saved(u32),
    Dropped(&'static str),
}

#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) effect: Effect,
    pub(crate) is_locked: bool,
    /// A function that returns a box drops the arguments that its block does not use, before the
    /// first poll.
    pub(crate) is_early_drop: bool,
}

pub(crate) struct Service;

pub(crate) struct Tracked(pub(crate) &'static str);

impl Drop for Tracked {
    fn drop(&mut self) {
        record(Effect::Dropped(self.0));
    }
}

pub(crate) fn save(value: u32) -> Answer {
    record(Effect::Saved(value));
    Ok(vec![value + 100])
}

pub(crate) fn locks() -> LockManager {
    LOCKS.with(LockManager::clone)
}

/// Runs a call and its tasks on this thread.
pub(crate) fn run(call: Pin<Box<dyn Future<Output = Answer>>>) -> Answer {
    EVENTS.with_borrow_mut(|events| {
        for event in events {
            event.is_early_drop = !event.is_save();
        }
    });

    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a runtime starts").block_on(call)
}

impl Event {
    pub(crate) fn is_save(&self) -> bool {
        matches!(self.effect, Effect::Saved(_))
    }
}

fn record(effect: Effect) {
    let locks = locks();
    let holder = pin!(locks.holder(KEY));
    let Poll::Ready(Ok(holder)) = holder.poll(&mut Context::from_waker(Waker::noop())) else {
        panic!("the memory store responds in the first poll");
    };

    let event = Event { effect, is_locked: holder.is_some(), is_early_drop: false };
    EVENTS.with_borrow_mut(|events| events.push(event));
}
