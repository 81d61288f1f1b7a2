//! Moves an argument `_` into the body's task, so that it lives like a named one.
//!
//! A function may also ignore an argument that is not `Send`, and must still compile. The method
//! call then resolves to [`NotSend`], and the argument stays with the caller.

use std::ops::Deref;

/// Wraps an argument of any type.
pub fn unnamed<T>(argument: T) -> Unnamed<T> {
    Unnamed(Some(argument))
}

/// Matches an argument that is `Send`.
#[derive(Debug)]
pub struct Unnamed<T>(Option<T>);

/// Matches all other arguments.
#[derive(Debug)]
pub struct NotSend;

impl<T: Send> Unnamed<T> {
    /// The argument.
    pub fn cache_lock_take(&mut self) -> Option<T> {
        self.0.take()
    }
}

impl NotSend {
    /// Leaves the argument where it is.
    #[deprecated = "this argument is not `Send`, so it stays with the caller, and may be dropped while the body still runs in its task; remove the parameter"]
    pub fn cache_lock_take(&self) {}
}

impl<T> Deref for Unnamed<T> {
    type Target = NotSend;

    fn deref(&self) -> &NotSend {
        &NotSend
    }
}
