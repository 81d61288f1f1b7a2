//! Readers and permits for threads that run no async code.

use std::time::Duration;

use super::{BlockingGuard, BlockingLockManager, wait};
use crate::{
    api::{acquire::Access, manager::unless_contended, shared::SharedGuard},
    protocol::messages::ReleaseOutcome,
    types::{error::LockError, key::LockKey, options::LockOptions},
};

impl BlockingLockManager {
    /// Acquires a read lock, like [`LockManager::acquire_read`](crate::LockManager::acquire_read).
    ///
    /// # Errors
    /// The same as the async method, and [`LockError::InAsyncCode`].
    pub fn acquire_read(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<BlockingGuard<SharedGuard>, LockError> {
        self.acquire_share(key.into(), options, Access::READ)
    }

    /// Acquires a read lock without waiting, or returns `None` if a writer holds or waits for the
    /// key.
    ///
    /// # Errors
    /// The same as [`acquire_read`](Self::acquire_read). It returns
    /// [`LockError::Contended`] only if the key has no expiry.
    pub fn try_acquire_read(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<Option<BlockingGuard<SharedGuard>>, LockError> {
        unless_contended(self.acquire_read(key, &options.timeout(Duration::ZERO)))
    }

    /// Acquires one of `permits` permits, like
    /// [`LockManager::acquire_permit`](crate::LockManager::acquire_permit).
    ///
    /// # Errors
    /// The same as the async method, and [`LockError::InAsyncCode`].
    pub fn acquire_permit(
        &self,
        key: impl Into<LockKey>,
        permits: usize,
        options: &LockOptions,
    ) -> Result<BlockingGuard<SharedGuard>, LockError> {
        self.acquire_share(key.into(), options, Access::permit(permits)?)
    }

    /// Acquires a permit without waiting, or returns `None` if none is free.
    ///
    /// # Errors
    /// The same as [`acquire_permit`](Self::acquire_permit). It returns
    /// [`LockError::Contended`] only if the key has no expiry.
    pub fn try_acquire_permit(
        &self,
        key: impl Into<LockKey>,
        permits: usize,
        options: &LockOptions,
    ) -> Result<Option<BlockingGuard<SharedGuard>>, LockError> {
        unless_contended(self.acquire_permit(key, permits, &options.timeout(Duration::ZERO)))
    }

    pub(crate) fn acquire_share(
        &self,
        key: LockKey,
        options: &LockOptions,
        access: Access,
    ) -> Result<BlockingGuard<SharedGuard>, LockError> {
        let core = self.manager.core();
        let guard = wait(core, SharedGuard::acquire(core, key, options, access))?;
        Ok(BlockingGuard { guard })
    }
}

impl BlockingGuard<SharedGuard> {
    /// Extends the lease, like [`SharedGuard::extend`].
    ///
    /// # Errors
    /// The same as [`SharedGuard::extend`], and [`LockError::InAsyncCode`], which leaves the lease
    /// unchanged.
    pub fn extend(&self, duration: Duration) -> Result<(), LockError> {
        wait(self.guard.guard.manager(), self.guard.extend(duration))
    }

    /// Releases the lock and waits for the server's response, like [`SharedGuard::release`].
    ///
    /// # Errors
    /// The same as [`SharedGuard::release`], and [`LockError::InAsyncCode`], in which case the lock
    /// is released in the background.
    pub fn release(self) -> Result<ReleaseOutcome, LockError> {
        BlockingGuard { guard: self.guard.guard }.release()
    }
}
