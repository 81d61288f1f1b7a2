//! What the expansion of `combine` calls.

use std::{pin::Pin, sync::Arc};

pub use crate::combine::{Grouping, Guard, Items, Results};
use crate::{
    api::manager::LockManager,
    types::{error::LockError, key::LockKey, options::LockOptions},
};

/// The default of `combine_at_most`.
pub const MOST_ITEMS: usize = 1000;

/// Checks a constant `combine_at_most`.
///
/// # Panics
/// If it is 0.
#[must_use]
pub const fn check_at_most(items: usize) -> usize {
    assert!(items > 0, "`combine_at_most` must be at least 1");
    items
}

/// Runs `body` once for the items of this call and of others that wait for the same lock.
///
/// # Errors
/// The same as [`LockManager::acquire`], and [`LockError::Lost`], [`LockError::GroupFailed`] and [`LockError::NoRuntime`].
///
/// # Cancel safety
/// Before its group starts, none of the call's items is processed. Later, the body is cancelled with its last caller,
/// unless the group finishes.
pub fn combine<R, G, I, B, F>(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
    grouping: Grouping,
    items: I,
    body: B,
) -> Pin<Box<dyn Future<Output = Result<R, LockError>> + Send + '_>>
where
    R: Results,
    G: Guard,
    I: Items,
    B: FnOnce(I, Arc<G>) -> F + Send + 'static,
    F: Future<Output = R> + Send + 'static,
{
    let manager = manager.map(|manager| Arc::clone(manager.core()));
    // Boxed, so that the user's future stays small, and rustc reports a missing bound only once.
    Box::pin(crate::combine::combine(manager, key, options, grouping, items, body))
}
