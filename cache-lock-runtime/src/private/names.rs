//! Standard library items for the expansion. In a user's crate, `::core` may be a dependency, and
//! `Ok` or `bool` may be shadowed.
//!
//! Variants and functions are exported on their own: for a path through a type that it cannot find,
//! rustc reports a separate error that suggests importing the type.

use std::time::Duration;

pub use core::{
    option::Option::{self, None, Some},
    pin::pin,
    primitive::{bool, str, usize},
    result::Result::{Err, Ok},
};

use crate::{api::manager::LockManager, types::error::LockError};

/// Clones the manager that `with` names. The parameter's type lets a reference, a `Box` or an `Arc`
/// coerce.
///
/// # Errors
/// Never fails. It returns a `Result` to match `manager`.
pub fn cloned(locks: &LockManager) -> Result<LockManager, LockError> {
    Ok(locks.clone())
}

/// A duration that is written as a literal.
#[must_use]
pub const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Borrows the optional guard for a body with a condition.
#[must_use]
pub fn borrow_guard<G>(guard: &Option<G>) -> Option<&G> {
    guard.as_ref()
}

/// Whether `skip_if_locked` skips the body after this error.
#[must_use]
pub fn is_contended(error: &LockError) -> bool {
    error.is_skippable()
}
