//! What the expansion of `combine` calls.

use std::{pin::Pin, sync::Arc};

#[cfg(feature = "serde")]
pub use crate::combine::fleet::Json;
pub use crate::combine::{Grouping, Guard, Items, Results};
use crate::{
    api::manager::LockManager,
    types::{error::LockError, key::LockKey, options::LockOptions},
};

/// The default of `combine_at_most`. A larger group holds the lock for longer, and its failure hits
/// more calls. With smaller groups, a backlog takes more sections.
pub const MOST_ITEMS: usize = 1000;

/// Checks a constant `combine_at_most`.
///
/// # Panics
/// If it is 0.
#[must_use]
#[track_caller]
pub const fn check_at_most(items: usize) -> usize {
    assert!(items > 0, "`combine_at_most` must be at least 1");
    items
}

/// Runs `body` once for the items of this call and of others that wait for the same lock.
///
/// # Errors
/// The same as [`LockManager::acquire`], and [`LockError::Lost`], [`LockError::GroupFailed`] and
/// [`LockError::NoRuntime`].
///
/// # Cancel safety
/// Before its group starts, none of the call's items is processed. Later, the body is cancelled
/// with its last caller, unless the group finishes.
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

/// Like [`combine`], but the group may run in another process.
///
/// # Errors
/// The same as [`combine`].
///
/// # Cancel safety
/// Once the call has been posted to a group, it cannot be cancelled.
#[cfg(feature = "serde")]
pub fn fleet<R, G, I, B, F>(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
    grouping: Grouping,
    items: I,
    body: B,
) -> Pin<Box<dyn Future<Output = Result<R, LockError>> + Send + '_>>
where
    R: Results<One: Json>,
    G: Guard,
    I: Items + Json,
    B: FnOnce(I, Arc<G>) -> F + Send + 'static,
    F: Future<Output = R> + Send + 'static,
{
    let manager = manager.map(|manager| Arc::clone(manager.core()));
    Box::pin(crate::combine::fleet::combine(manager, key, options, grouping, items, body))
}

#[cfg(not(feature = "serde"))]
pub use self::combine as fleet;

/// The type of [`Grouping::fleet`].
pub type FleetName = Option<&'static str>;

/// Checks that `fleet` is available.
///
/// # Panics
/// Without the feature `serde`.
#[must_use]
#[track_caller]
pub const fn check_fleet(name: &'static str) -> FleetName {
    if !cfg!(feature = "serde") {
        panic!(
            "`fleet` needs the feature `serde` of cache-lock; add `features = [\"serde\"]` in Cargo.toml"
        );
    }
    Some(name)
}
