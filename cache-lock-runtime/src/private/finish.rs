//! What the expansion of `on_drop = "finish"` calls.

use std::{any::type_name, fmt::Display, ops::Deref, pin::Pin, sync::Arc};

use crate::{api::body::Guards, types::error::LockError};

/// Runs `body` in a task of its own, which then releases the lock.
///
/// # Errors
/// [`LockError::Lost`], [`LockError::NoRuntime`], and [`LockError::Backend`] if the task does not
/// start.
///
/// # Cancel safety
/// After the first poll, the body runs to its end.
pub fn finish_on_drop<R, G, B, F>(
    guard: G,
    body: B,
    error_of: fn(&R) -> Option<String>,
) -> Pin<Box<dyn Future<Output = Result<R, LockError>> + Send>>
where
    R: Send + 'static,
    G: Guards + Send + Sync + 'static,
    B: FnOnce(Arc<G>) -> F + Send + 'static,
    F: Future<Output = R> + Send + 'static,
{
    // Boxed, so that the user's future stays small, and rustc reports a missing bound only once.
    Box::pin(crate::task::finish::finish(guard, error_of, body))
}

/// Wraps a body's value of any type. A method call picks the outermost wrapper whose bounds the
/// type meets.
pub fn returned<R>(value: &R) -> Displayed<'_, R> {
    Displayed(AnyResult(value))
}

/// Matches a `Result` whose error implements `Display`.
#[derive(Debug)]
pub struct Displayed<'a, R>(AnyResult<'a, R>);

/// Matches any other `Result`.
#[derive(Debug)]
pub struct AnyResult<'a, R>(&'a R);

/// Matches all other types.
#[derive(Debug)]
pub struct AnyValue;

impl<T, E: Display> Displayed<'_, Result<T, E>> {
    /// The text of the error.
    pub fn cache_lock_error(&self) -> Option<String> {
        self.0.0.as_ref().err().map(|error| format!("{error:#}"))
    }
}

impl<T, E> AnyResult<'_, Result<T, E>> {
    /// The type of the error.
    pub fn cache_lock_error(&self) -> Option<String> {
        self.0.is_err().then(|| format!("the body returned a `{}`", type_name::<E>()))
    }
}

impl AnyValue {
    /// Always `None`.
    pub fn cache_lock_error(&self) -> Option<String> {
        None
    }
}

impl<'a, R> Deref for Displayed<'a, R> {
    type Target = AnyResult<'a, R>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<R> Deref for AnyResult<'_, R> {
    type Target = AnyValue;

    fn deref(&self) -> &AnyValue {
        &AnyValue
    }
}
