//! A mutex without poisoning. Each guarded value is consistent between any two calls, so one
//! caller's panic does not affect the next.
//!
//! It wraps the mutex of `std`, which has no global state. The global table of `parking_lot` may
//! stay locked in a forked child.

pub(crate) use std::sync::MutexGuard;
use std::sync::{self, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    pub(crate) fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
