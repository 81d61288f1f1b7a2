//! Locks for threads that run no async code.

mod park;
mod polled;

use std::{borrow::Borrow, fmt, ops::Deref, pin::pin, sync::Arc, time::Duration};

use crate::{
    acquire,
    error::LockError,
    guard::{LockGuard, UnfencedGuard},
    key::LockKey,
    manager::LockManager,
    manager_core::Core,
    options::LockOptions,
    protocol::messages::ReleaseOutcome,
    ticket::LockTicket,
};

/// A [`LockManager`] for threads: its calls block until they are done. From [`LockManager::blocking`].
///
/// For a synchronous `main`, `std::thread`, rayon, and `tokio::task::spawn_blocking`. The manager's own thread sends
/// the requests and renews the leases, so no runtime is needed.
///
/// In a task of tokio a blocking call would stop the runtime's thread. So it fails there with
/// [`LockError::InAsyncCode`], which says what to write instead. A task under `tokio::task::unconstrained`, and one of
/// another runtime, looks like a thread: the call blocks it until it is done.
///
/// ```
/// use cache_lock::{LockManager, LockOptions};
///
/// // Over Redis: `LockManager::builder().connect_lazy("redis://..")?`
/// let locks = LockManager::in_memory().blocking();
/// let guard = locks.acquire("job", &LockOptions::new())?;
/// assert!(guard.token().as_i64() > 0);
/// guard.release()?;
/// locks.shutdown()?;
/// # Ok::<(), cache_lock::LockError>(())
/// ```
#[derive(Clone, Debug)]
pub struct BlockingLockManager {
    manager: LockManager,
}

impl BlockingLockManager {
    pub(crate) fn new(manager: LockManager) -> Self {
        Self { manager }
    }

    /// Acquires a lock with the manager's default options, as [`LockManager::lock`] does.
    ///
    /// # Errors
    /// The same as [`acquire`](Self::acquire).
    pub fn lock(&self, key: impl Into<LockKey>) -> Result<BlockingGuard, LockError> {
        self.acquire(key, &LockOptions::new())
    }

    /// Acquires a lock with the manager's default options, or returns `None` if it is held.
    ///
    /// # Errors
    /// The same as [`try_acquire`](Self::try_acquire).
    pub fn try_lock(&self, key: impl Into<LockKey>) -> Result<Option<BlockingGuard>, LockError> {
        self.try_acquire(key, &LockOptions::new())
    }

    /// Acquires a lock, and blocks the thread while another holder has it, for as long as the options say.
    ///
    /// It ends within the timeout, or within one attempt (1 s, at most half of the lease) if that is longer.
    ///
    /// # Errors
    /// Those of [`LockManager::acquire`], and [`LockError::InAsyncCode`].
    pub fn acquire(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<BlockingGuard, LockError> {
        let guard = wait(self.manager.core(), self.manager.acquire(key, options))?;
        Ok(BlockingGuard { guard })
    }

    /// Acquires a lock without a fencing number, as [`LockManager::acquire_unfenced`] does.
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire).
    pub fn acquire_unfenced(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<BlockingGuard<UnfencedGuard>, LockError> {
        let core = self.manager.core();
        let guard = wait(core, acquire::acquire(core, key.into(), options, false))?;
        Ok(BlockingGuard { guard })
    }

    /// Acquires a lock without waiting for another holder; `None` if it is held.
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire), without contention.
    pub fn try_acquire(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
    ) -> Result<Option<BlockingGuard>, LockError> {
        let guard = wait(self.manager.core(), self.manager.try_acquire(key, options))?;
        Ok(guard.map(|guard| BlockingGuard { guard }))
    }

    /// Goes on with a lock that another process has given away, as [`LockManager::adopt`] does.
    ///
    /// # Errors
    /// Those of [`LockManager::adopt`], and [`LockError::InAsyncCode`]: the ticket stays good.
    pub fn adopt(
        &self,
        ticket: &LockTicket,
        options: &LockOptions,
    ) -> Result<BlockingGuard, LockError> {
        let guard = wait(self.manager.core(), self.manager.adopt(ticket, options))?;
        Ok(BlockingGuard { guard })
    }

    /// Runs a body while holding a lock. The body's own `Result` comes inside of that of the lock.
    ///
    /// A running body cannot be cancelled. If its lease is lost, it runs on, and its value is returned, whatever
    /// [`LockOptions::on_lost`] says: check [`is_lost`](UnfencedGuard::is_lost) between two steps, and fence the writes
    /// with [`token`](LockGuard::token).
    ///
    /// ```
    /// use cache_lock::{LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory().blocking();
    /// let done = locks.run("job", &LockOptions::new(), |lock| {
    ///     (0..10).take_while(|_step| !lock.is_lost()).count()
    /// })?;
    /// assert_eq!(done, 10);
    /// # Ok::<(), cache_lock::LockError>(())
    /// ```
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire); the body has not run then. A release that fails never takes the place of
    /// the body's value.
    pub fn run<T>(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
        body: impl FnOnce(&BlockingGuard) -> T,
    ) -> Result<T, LockError> {
        let guard = self.acquire(key, options)?;
        let value = guard.hold_to_end(|| body(&guard));
        guard.finish();
        Ok(value)
    }

    /// Runs a closure with this manager in place of the installed one, for the attribute on functions that it calls.
    /// It does not reach other threads. See [`LockManager::scope`].
    pub fn scope<T>(&self, body: impl FnOnce() -> T) -> T {
        park::block_on(self.manager.scope(async { body() }))
    }

    /// Ends the manager as [`LockManager::shutdown`] does, for all of its handles.
    ///
    /// # Errors
    /// [`LockError::InAsyncCode`]: the manager goes on.
    pub fn shutdown(&self) -> Result<(), LockError> {
        wait(self.manager.core(), async {
            self.manager.shutdown().await;
            Ok(())
        })
    }
}

/// A lock that a thread holds. Dropping it releases it, without waiting for the server.
///
/// It dereferences to its [`LockGuard`], or to an [`UnfencedGuard`] from
/// [`acquire_unfenced`](BlockingLockManager::acquire_unfenced).
#[must_use = "the lock is released when the guard is dropped"]
pub struct BlockingGuard<G = LockGuard> {
    guard: G,
}

impl<G: Borrow<UnfencedGuard> + Into<UnfencedGuard>> BlockingGuard<G> {
    /// Extends the lease as [`UnfencedGuard::extend`] does.
    ///
    /// # Errors
    /// Those of [`UnfencedGuard::extend`], and [`LockError::InAsyncCode`]: the lease is as it was.
    pub fn extend(&self, duration: Duration) -> Result<(), LockError> {
        let guard = self.guard.borrow();
        wait(guard.manager(), guard.extend(duration))
    }

    /// Releases the lock, and waits for the server's answer, as [`UnfencedGuard::release`] does.
    ///
    /// # Errors
    /// Those of [`UnfencedGuard::release`], and [`LockError::InAsyncCode`]: the lock is released in the background.
    pub fn release(self) -> Result<ReleaseOutcome, LockError> {
        let guard = self.guard.into();
        let core = Arc::clone(guard.manager());
        wait(&core, guard.release())
    }

    /// Runs a body inside of the lease, whatever becomes of that.
    pub(crate) fn hold_to_end<T>(&self, body: impl FnOnce() -> T) -> T {
        park::block_on(self.guard.borrow().hold_to_end(pin!(async { body() })))
    }

    /// Releases as the options or the manager say, after a body has ended.
    pub(crate) fn finish(self) {
        let guard = self.guard.into();
        let core = Arc::clone(guard.manager());
        // The outcome is the body's; a failure is logged, and the release tried again.
        let _ = wait(&core, async {
            guard.finish().await;
            Ok(())
        });
    }
}

impl BlockingGuard {
    /// Ends this guard and keeps the lock taken for another process, as [`LockGuard::into_ticket`] does.
    ///
    /// # Errors
    /// Those of [`LockGuard::into_ticket`], and [`LockError::InAsyncCode`]: the lock is released in the background.
    pub fn into_ticket(self) -> Result<LockTicket, LockError> {
        let core = Arc::clone(self.guard.manager());
        wait(&core, self.guard.into_ticket())
    }
}

impl<G> Deref for BlockingGuard<G> {
    type Target = G;

    fn deref(&self) -> &G {
        &self.guard
    }
}

impl<G: fmt::Debug> fmt::Debug for BlockingGuard<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.guard.fmt(f)
    }
}

/// Blocks the thread until `future` is ready.
fn wait<T>(
    core: &Core,
    future: impl Future<Output = Result<T, LockError>>,
) -> Result<T, LockError> {
    if polled::is_polled() {
        return Err(LockError::InAsyncCode);
    }
    // `future` starts it as well, and returns the error.
    let _ = core.start();
    // Requests go over the connection of the manager's thread. The thread may have entered a runtime that nothing
    // drives, or that waits for this call.
    let _entered = core.driver.handle().map(|runtime| runtime.enter());
    park::block_on(future)
}
