//! Moves an argument `_` into the body's task, so that it lives like a named one.
//!
//! A function may also ignore an argument that is not `Send`, and must still compile. The method
//! call then resolves to [`Stays`], and the argument stays with the caller.
//!
//! Method resolution cannot test for `'static`, which a type parameter of the `impl` may lack.
//! `Unpin` stands in for it, since nearly all concrete types have it, and few parameters do.

use std::ops::Deref;

/// Wraps an argument of any type.
pub fn unnamed<T>(argument: T) -> Unnamed<T> {
    Unnamed(Some(argument))
}

/// Matches an argument that can move.
#[derive(Debug)]
pub struct Unnamed<T>(Option<T>);

/// Matches all other arguments.
#[derive(Debug)]
pub struct Stays;

impl<T: Send + Unpin> Unnamed<T> {
    /// The argument.
    pub fn cache_lock_take(&mut self) -> Option<T> {
        self.0.take()
    }
}

impl Stays {
    /// Leaves the argument where it is.
    #[deprecated = "this argument is generic or not `Send`, so it stays with the caller, and may be dropped while the body still runs in its task; give the parameter a name, or remove it"]
    pub fn cache_lock_take(&self) {}
}

impl<T> Deref for Unnamed<T> {
    type Target = Stays;

    fn deref(&self) -> &Stays {
        &Stays
    }
}
