//! Locks that several callers hold at once: readers and permits.

use std::{fmt, sync::Arc, time::Duration};

use super::{
    acquire::{self, Access},
    forward::forward_to_guard,
    guard::UnfencedGuard,
    guards::Guards,
    manager::{LockManager, unless_contended},
};
use crate::{
    engine::manager_core::Core,
    protocol::messages::ReleaseOutcome,
    telemetry::metrics::Counted,
    types::{
        error::{LockError, LostReason},
        key::LockKey,
        options::LockOptions,
    },
};

impl LockManager {
    /// Acquires a read lock, which shares the key with other readers and excludes writers.
    ///
    /// The writer is the ordinary lock on the same key. New readers wait behind a waiting writer,
    /// so a task that holds a read guard must not wait for a second guard on that key: that call
    /// would time out. Overlapping readers of one manager need no request.
    ///
    /// A task that holds a read guard must not wait for the write lock either. A writer that has given
    /// up delays readers for up to 100 ms, and one whose process is killed or paused for up to 1.5 s.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let options = LockOptions::new();
    /// let reading = locks.acquire_read("doc:7", &options).await?;
    /// assert!(locks.try_acquire_read("doc:7", &options).await?.is_some());
    /// assert!(locks.try_acquire("doc:7", &options).await?.is_none());
    /// reading.release().await?;
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The same as [`acquire`](Self::acquire). The options must not set `retain` or
    /// `hold_at_least`.
    ///
    /// # Cancel safety
    /// The same as [`acquire`](Self::acquire).
    pub async fn acquire_read(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<SharedGuard, LockError> {
        SharedGuard::acquire(self.core(), key.into(), options, Access::READ).await
    }

    /// Acquires a read lock without waiting, or returns `None` if a writer holds or waits for the
    /// key.
    ///
    /// # Errors
    /// The same as [`acquire_read`](Self::acquire_read). It returns
    /// [`LockError::Contended`] only if the key has no expiry.
    ///
    /// # Cancel safety
    /// The same as [`acquire`](Self::acquire).
    pub async fn try_acquire_read(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<Option<SharedGuard>, LockError> {
        unless_contended(self.acquire_read(key, &options.timeout(Duration::ZERO)).await)
    }

    /// Acquires one of `permits` permits, as from a semaphore that all processes share.
    ///
    /// Range: 1 to 1,000. If callers disagree on the number, the greatest one is the bound.
    /// All waiters of a manager use the number of its latest call, so calls that differ on purpose
    /// need separate managers. A higher number applies at once, and a lower one from the next request on.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let options = LockOptions::new();
    /// let _first = locks.acquire_permit("gateway", 2, &options).await?;
    /// let _second = locks.acquire_permit("gateway", 2, &options).await?;
    /// assert!(locks.try_acquire_permit("gateway", 2, &options).await?.is_none());
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The same as [`acquire_read`](Self::acquire_read), and [`LockError::InvalidPermits`].
    ///
    /// # Cancel safety
    /// The same as [`acquire`](Self::acquire).
    pub async fn acquire_permit(
        &self,
        key: impl Into<LockKey>,
        permits: usize,
        options: &LockOptions,
    ) -> Result<SharedGuard, LockError> {
        let access = Access::permit(permits)?;
        SharedGuard::acquire(self.core(), key.into(), options, access).await
    }

    /// Acquires a permit without waiting, or returns `None` if none is free.
    ///
    /// # Errors
    /// The same as [`acquire_permit`](Self::acquire_permit). It returns
    /// [`LockError::Contended`] only if the key has no expiry.
    ///
    /// # Cancel safety
    /// The same as [`acquire`](Self::acquire).
    pub async fn try_acquire_permit(
        &self,
        key: impl Into<LockKey>,
        permits: usize,
        options: &LockOptions,
    ) -> Result<Option<SharedGuard>, LockError> {
        unless_contended(self.acquire_permit(key, permits, &options.timeout(Duration::ZERO)).await)
    }
}

/// A held read lock or permit. Dropping the guard releases it.
///
/// It is renewed, lost and released like an [`UnfencedGuard`]. It has no fencing token, and does
/// not convert to an exclusive guard. Of a manager's readers, only the last sends a request to release.
#[must_use = "the lock is released when the guard is dropped"]
pub struct SharedGuard {
    pub(crate) guard: UnfencedGuard,
    _counted: Counted,
}

// Like the guard inside. The gauge's recorder is only called with its panics caught.
impl std::panic::UnwindSafe for SharedGuard {}
impl std::panic::RefUnwindSafe for SharedGuard {}

impl SharedGuard {
    pub(crate) async fn acquire(
        manager: &Arc<Core>,
        key: LockKey,
        options: &LockOptions,
        access: Access,
    ) -> Result<Self, LockError> {
        let guard = acquire::acquire(manager, key, options, access).await?;
        let _counted = manager.counts.share(guard.key(), access.lane);
        Ok(Self { guard, _counted })
    }

    forward_to_guard!();
}

impl Guards for SharedGuard {
    fn detach(&mut self) {
        self.guard.detach();
    }

    fn lock_at(&self, position: usize) -> Option<&UnfencedGuard> {
        self.guard.lock_at(position)
    }
}

impl fmt::Debug for SharedGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedGuard")
            .field("key", self.key())
            .field("lost", &self.guard.lease().lost_reason())
            .finish_non_exhaustive()
    }
}
