//! Rejects a function that returns a stream or a future, at compile time.
//!
//! The expansion calls `cache_lock_check` on a [`Returns`]. For a lazy type, that resolves to a
//! method whose bound no type meets. For any other type, it resolves to that of [`Accepted`].

use std::{marker::PhantomData, ops::Deref};

use futures_util::Stream;

/// Stands for any return type.
#[must_use]
pub fn returns<R>() -> Returns<R> {
    Returns(PhantomData)
}

/// Stands for the return type `R`.
#[derive(Debug)]
pub struct Returns<R>(PhantomData<R>);

/// A stream or a future, also inside a common container. `Where` differs in each impl, since they
/// would overlap otherwise.
pub trait Lazy<Where> {}

impl<F: Future> Lazy<[(); 0]> for F {}
impl<S: Stream> Lazy<[(); 1]> for S {}
#[cfg(feature = "mongodb")]
impl<T> Lazy<()> for mongodb::SessionCursor<T> {}

impl<T: Lazy<W>, W> Lazy<Option<W>> for Option<T> {}
impl<T: Lazy<W>, W> Lazy<Vec<W>> for Vec<T> {}
impl<T: Lazy<W>, E, W> Lazy<Result<W, ()>> for Result<T, E> {}
impl<A: Lazy<W>, B, W> Lazy<[W; 2]> for (A, B) {}
impl<A, B: Lazy<W>, W> Lazy<[W; 3]> for (A, B) {}

/// No type implements it.
#[diagnostic::on_unimplemented(
    message = "a returned stream, cursor or future does its work after the lock is released",
    label = "this function returns `{Self}`",
    note = "collect or await it in the body; for a plain `fn` that must return a future, write its type as `Pin<Box<dyn Future<Output = T> + Send + 'a>>`, with the lifetime that it has now, and its body as `Box::pin(async move {{ .. }})`",
    note = "if the value does no work that needs the lock, add `allow(lazy_return)` to the attribute"
)]
pub trait Finished {}

/// Applies only to a lazy type.
pub trait RefuseLazy<R, Where> {
    /// Causes the error.
    fn cache_lock_check(&self)
    where
        R: Finished,
    {
    }
}

impl<R: Lazy<W>, W> RefuseLazy<R, W> for Returns<R> {}

/// Stands for each type that a check accepts.
#[derive(Debug)]
pub struct Accepted;

impl Accepted {
    /// Does nothing.
    pub fn cache_lock_check(&self) {}
}

impl<R> Deref for Returns<R> {
    type Target = Accepted;

    fn deref(&self) -> &Accepted {
        &Accepted
    }
}
