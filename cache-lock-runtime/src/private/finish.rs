//! What the expansion of `on_drop = "finish"` calls.

use std::{pin::Pin, sync::Arc};

use crate::{api::guards::Guards, types::error::LockError};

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
