//! What `combine` needs of a function's types. Traits of our own can explain what is missing.

use std::{fmt::Display, sync::Arc};

use crate::{
    api::{
        guard::{LockGuard, UnfencedGuard},
        guards::Guards,
    },
    types::error::LockError,
};

/// The type of the parameter that `combine` names.
#[diagnostic::on_unimplemented(
    message = "`combine` cannot join values of the type `{Self}`",
    label = "expected `Vec<_>`",
    note = "take a `Vec` of items, and pass `vec![item]` for a single one"
)]
pub trait Items: Send + 'static {
    /// One item.
    type One: Send + 'static;

    /// The number of items.
    fn count(&self) -> usize;

    /// Adds the items of a later call.
    fn append(&mut self, later: Self);

    /// The value as a `Vec`.
    fn into_vec(self) -> Vec<Self::One>;

    /// The reverse of [`into_vec`](Self::into_vec).
    fn from_vec(items: Vec<Self::One>) -> Self;
}

impl<T: Send + 'static> Items for Vec<T> {
    type One = T;

    fn count(&self) -> usize {
        self.len()
    }

    fn append(&mut self, later: Self) {
        self.extend(later);
    }

    fn into_vec(self) -> Self {
        self
    }

    fn from_vec(items: Self) -> Self {
        items
    }
}

/// The return type of a function with `combine`.
#[diagnostic::on_unimplemented(
    message = "`combine` cannot split the return type `{Self}` among its callers",
    label = "expected `Result<Vec<_>, _>`",
    note = "return `Result<Vec<R>, E>` with one `R` for each item, in order; `E` needs `Display`"
)]
pub trait Results: Send + 'static {
    /// The result for one item.
    type One: Send + 'static;
    /// The failure of the whole group.
    type Error: Display + Send + 'static;

    /// Whether the whole group has failed.
    fn is_error(&self) -> bool;

    /// The value as a `Result`.
    ///
    /// # Errors
    /// The body's.
    fn split(self) -> Result<Vec<Self::One>, Self::Error>;

    /// The reverse of [`split`](Self::split).
    fn join(results: Result<Vec<Self::One>, Self::Error>) -> Self;
}

impl<R: Send + 'static, E: Display + Send + 'static> Results for Result<Vec<R>, E> {
    type One = R;
    type Error = E;

    fn is_error(&self) -> bool {
        self.is_err()
    }

    fn split(self) -> Self {
        self
    }

    fn join(results: Self) -> Self {
        results
    }
}

/// The guard that a group's body gets.
pub trait Guard: Sized + Guards + Send + Sync + 'static {
    /// Whether it has a fencing token.
    const IS_FENCED: bool;

    /// Wraps a guard that was acquired as [`IS_FENCED`](Self::IS_FENCED) says.
    ///
    /// # Errors
    /// The server has sent no fencing token.
    fn new(guard: UnfencedGuard) -> Result<Self, LockError>;

    /// The guard without its fencing token.
    fn unfenced(&self) -> &UnfencedGuard;
}

impl Guard for LockGuard {
    const IS_FENCED: bool = true;

    fn new(guard: UnfencedGuard) -> Result<Self, LockError> {
        Self::new(guard)
    }

    fn unfenced(&self) -> &UnfencedGuard {
        self
    }
}

impl Guard for UnfencedGuard {
    const IS_FENCED: bool = false;

    fn new(guard: UnfencedGuard) -> Result<Self, LockError> {
        Ok(guard)
    }

    fn unfenced(&self) -> &UnfencedGuard {
        self
    }
}

/// The closure of a body, which owns the function's other arguments.
pub(crate) trait Body<I, G>: Send + 'static {
    /// The function's return type.
    type Output: Results;

    /// Calls the closure.
    fn run(self, items: I, guard: Arc<G>) -> impl Future<Output = Self::Output> + Send;
}

impl<I, G, B, F> Body<I, G> for B
where
    B: FnOnce(I, Arc<G>) -> F + Send + 'static,
    F: Future<Output: Results> + Send,
{
    type Output = F::Output;

    fn run(self, items: I, guard: Arc<G>) -> impl Future<Output = F::Output> + Send {
        self(items, guard)
    }
}
