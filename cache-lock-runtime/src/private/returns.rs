//! Warns if a plain `fn` returns a boxed future. Only then does the method call resolve to the
//! deprecated method.

use std::{marker::PhantomData, ops::Deref, pin::Pin};

/// Stands for any return type.
#[must_use]
pub fn returns<R>() -> Returns<R> {
    Returns(PhantomData)
}

/// A boxed future, also inside a `Result` or an `Option`.
pub trait HasFuture {}

impl<F: Future + ?Sized> HasFuture for Pin<Box<F>> {}
impl<T: HasFuture> HasFuture for Option<T> {}
impl<T: HasFuture, E> HasFuture for Result<T, E> {}

/// Matches a type that has a future.
#[derive(Debug)]
pub struct Returns<R>(PhantomData<R>);

/// Matches all other types.
#[derive(Debug)]
pub struct Value;

impl<R: HasFuture> Returns<R> {
    /// Causes the warning.
    #[deprecated = "this function returns a future, which runs after the lock is released; put the attribute on an `async fn`, and box a call of that function here"]
    pub fn cache_lock_check(&self) {}
}

impl Value {
    /// Does nothing.
    pub fn cache_lock_check(&self) {}
}

impl<R> Deref for Returns<R> {
    type Target = Value;

    fn deref(&self) -> &Value {
        &Value
    }
}
