//! The functions that the expansion of a plain `fn` calls. Each has the same name as its async
//! counterpart.

use crate::{
    api::{
        acquire::Access, blocking::BlockingGuard, guard::UnfencedGuard, guards::Guards,
        manager::LockManager, shared::SharedGuard,
    },
    types::{
        error::LockError,
        key::LockKey,
        options::{LockOptions, Role},
    },
};

/// # Errors
/// The same as [`BlockingLockManager::acquire`](crate::BlockingLockManager::acquire), or the error
/// from finding the manager.
pub fn acquire(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
) -> Result<BlockingGuard, LockError> {
    manager?.blocking().acquire_fenced(key, options, Access::FENCED.with_role(Role::BlockingBody))
}

/// # Errors
/// The same as `acquire`.
pub fn acquire_unfenced(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
) -> Result<BlockingGuard<UnfencedGuard>, LockError> {
    manager?.blocking().acquire_as(key, options, Access::UNFENCED.with_role(Role::BlockingBody))
}

/// # Errors
/// The same as `acquire`.
pub fn acquire_read(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
) -> Result<BlockingGuard<SharedGuard>, LockError> {
    manager?.blocking().acquire_share(key, options, Access::READ.with_role(Role::BlockingBody))
}

/// # Errors
/// The same as `acquire`, and [`LockError::InvalidPermits`].
pub fn acquire_permit(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    permits: usize,
    options: &LockOptions,
) -> Result<BlockingGuard<SharedGuard>, LockError> {
    manager?.blocking().acquire_share(
        key,
        options,
        Access::permit(permits)?.with_role(Role::BlockingBody),
    )
}

/// Makes rustc infer `FnOnce` for a body. Otherwise it infers `FnMut` for a body that returns
/// `&mut self`, and rejects it.
pub fn once<T, F: FnOnce() -> T>(body: F) -> F {
    body
}

/// Runs a body to completion, even if its lease is lost.
pub fn hold_to_end<G: Guards, T>(guard: &BlockingGuard<G>, body: impl FnOnce() -> T) -> T {
    guard.hold_to_end(body)
}

/// Releases a lock after its body has ended. Returns the loss that has to replace the body's value.
pub fn release<G: Guards>(guard: BlockingGuard<G>) -> Option<LockError> {
    guard.finish()
}
