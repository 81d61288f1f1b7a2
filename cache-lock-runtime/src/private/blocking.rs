//! What the expansion of a plain `fn` calls. Each function has the name of the one that an `async fn` waits for.

use std::borrow::Borrow;

use crate::{
    api::{
        acquire::Access, blocking::BlockingGuard, guard::UnfencedGuard, manager::LockManager,
        shared::SharedGuard,
    },
    types::{error::LockError, key::LockKey, options::LockOptions},
};

/// # Errors
/// Those of [`BlockingLockManager::acquire`](crate::BlockingLockManager::acquire), and that of finding the manager.
pub fn acquire(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
) -> Result<BlockingGuard, LockError> {
    manager?.blocking().acquire_fenced(key, options, Access::FENCED.for_body())
}

/// # Errors
/// Those of `acquire`.
pub fn acquire_unfenced(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
) -> Result<BlockingGuard<UnfencedGuard>, LockError> {
    manager?.blocking().acquire_as(key, options, Access::UNFENCED.for_body())
}

/// # Errors
/// Those of `acquire`.
pub fn acquire_read(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    options: &LockOptions,
) -> Result<BlockingGuard<SharedGuard>, LockError> {
    manager?.blocking().acquire_share(key, options, Access::READ.for_body())
}

/// # Errors
/// Those of `acquire`, and [`LockError::InvalidPermits`].
pub fn acquire_permit(
    manager: Result<LockManager, LockError>,
    key: LockKey,
    permits: usize,
    options: &LockOptions,
) -> Result<BlockingGuard<SharedGuard>, LockError> {
    let manager = manager?;
    manager.blocking().acquire_share(
        key,
        options,
        Access::permit(manager.core(), permits)?.for_body(),
    )
}

/// Runs a body to its end, whatever becomes of its share.
pub fn hold_shared_to_end<T>(guard: &BlockingGuard<SharedGuard>, body: impl FnOnce() -> T) -> T {
    guard.hold_to_end(body)
}

/// Releases a share after its body has ended.
pub fn release_shared(guard: BlockingGuard<SharedGuard>) {
    guard.finish();
}

/// Makes rustc see a body as `FnOnce`: otherwise one that returns `&mut self` is taken for `FnMut`, and refused.
pub fn once<T, F: FnOnce() -> T>(body: F) -> F {
    body
}

/// Runs a body to its end, whatever becomes of its lease.
pub fn hold_to_end<G, T>(guard: &BlockingGuard<G>, body: impl FnOnce() -> T) -> T
where
    G: Borrow<UnfencedGuard> + Into<UnfencedGuard>,
{
    guard.hold_to_end(body)
}

/// Releases a lock after its body has ended.
pub fn release<G: Borrow<UnfencedGuard> + Into<UnfencedGuard>>(guard: BlockingGuard<G>) {
    guard.finish();
}
