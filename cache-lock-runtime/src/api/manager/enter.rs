//! The manager of a thread.

use std::{fmt, rc::Rc, sync::Arc};

use super::LockManager;
use crate::engine::scope::{self, Entered};

/// Makes the current thread use a manager until it is dropped. See [`LockManager::enter`].
///
/// It cannot move to another thread:
///
/// ```compile_fail,E0277
/// let guard = cache_lock::LockManager::in_memory().enter();
/// std::thread::spawn(move || drop(guard));
/// ```
#[must_use = "write `let _guard = ..`, since the thread leaves the manager when the guard is dropped"]
pub struct ManagerGuard {
    _entered: Rc<Entered>,
}

impl fmt::Debug for ManagerGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ManagerGuard").finish_non_exhaustive()
    }
}

impl LockManager {
    /// Makes the attribute use this manager on the current thread, until the guard is dropped.
    ///
    /// Use it to test code that relies on [`install`](Self::install). A `#[tokio::test]` runs its
    /// tasks on its own thread, so they all get this manager, and other tests do not. It does not
    /// reach `spawn_blocking`, or the workers of a multi-threaded runtime. A later `enter`, or a
    /// [`scope`](Self::scope) inside it, takes precedence.
    ///
    /// ```
    /// use cache_lock::{LockError, LockManager, cache_lock};
    ///
    /// #[cache_lock(prefix = "room", key = "{room}")]
    /// async fn reserve(room: u32) -> Result<(), LockError> {
    ///     Ok(())
    /// }
    ///
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// // In a `#[tokio::test]`:
    /// let _guard = LockManager::in_memory().enter();
    /// assert!(tokio::spawn(reserve(7)).await.unwrap().is_ok());
    /// # });
    /// ```
    pub fn enter(&self) -> ManagerGuard {
        ManagerGuard { _entered: scope::enter(Arc::clone(&self.core)) }
    }
}
