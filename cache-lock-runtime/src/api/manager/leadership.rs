//! Leader election: one process at a time does some work, and another takes over when it ends.

use std::{ops::ControlFlow, time::Duration};

use super::LockManager;
use crate::{
    api::guard::LockGuard,
    types::{
        error::LockError,
        key::LockKey,
        options::{LockOptions, Role, UNLIMITED_WAITERS},
    },
    util::{clock::Instant, log, warning},
};

/// The longest pause after a loss. The pause is random, so that candidates do not retry in step. A
/// longer pause can leave the key without a leader for longer, and a shorter one spreads the
/// retries less.
const LONGEST_PAUSE_AFTER_LOSS: Duration = Duration::from_secs(1);

impl LockManager {
    /// Campaigns for leadership, and runs `term` each time this process becomes the leader.
    ///
    /// The leader is the process that holds the lock. If `term` returns [`ControlFlow::Continue`],
    /// or the lock is lost, this process becomes a candidate again. If `term` returns
    /// [`ControlFlow::Break`], the call returns its value. To stop campaigning, drop the future.
    ///
    /// The next leader takes over immediately if the term returns, a [second](crate::OnDrop::Delay) after
    /// it is cut off, and after `expire` if its process crashes.
    ///
    /// `options.timeout` is ignored: candidates keep waiting, even while the server is
    /// unreachable, and log one warning for each outage. Each candidate sends one request a
    /// second. On a quorum, it polls each server about 20 times a second.
    ///
    /// Give each kind of work its own key. If two calls of one manager have the same key, only one
    /// runs at a time, and the manager logs a warning. It also warns if the key has no expiry, and
    /// the candidates then wait until that key is deleted.
    ///
    /// If the options have [`OnLost::Finish`](crate::OnLost::Finish), also through `options_for`, the
    /// term must watch [`lost`](LockGuard::lost). Otherwise each loss adds a leader.
    ///
    /// A [`drain`](Self::drain) waits for the term without notifying it, and cancels it after the
    /// grace. Signal the term first, so that it returns between two jobs.
    ///
    /// In a spawned task, the closure must own what it uses: clone the values and write
    /// `async move`. In a method, take `self: Arc<Self>` and move a clone of that. Otherwise rustc
    /// reports that the implementation of `Send` or `AsyncFnMut` "is not general enough". See
    /// `docs/recipes.md#a-leader-inside-a-service`.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_multi_thread().build().unwrap().block_on(async {
    /// use std::ops::ControlFlow;
    /// use cache_lock::{LockGuard, LockManager, LockOptions};
    ///
    /// let locks = LockManager::in_memory();
    /// let scheduler = tokio::spawn(async move {
    ///     let mut terms = 0;
    ///     let term = async move |lock: &LockGuard| {
    ///         // Dispatches jobs; its writes carry `lock.token()`.
    ///         terms += 1;
    ///         if terms < 3 { ControlFlow::Continue(()) } else { ControlFlow::Break(terms) }
    ///     };
    ///     locks.lead("scheduler", &LockOptions::new(), term).await
    /// });
    /// assert_eq!(scheduler.await.expect("no panic")?, 3);
    /// # Ok::<(), cache_lock::LockError>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The errors of [`acquire`](Self::acquire) that are not [retryable](LockError::is_retryable).
    /// After contention, a lost lock or a transient server failure, the call keeps campaigning.
    /// After a [`shutdown`](Self::shutdown), the leader gets [`LockError::Lost`] and a candidate
    /// gets [`LockError::ShutDown`].
    ///
    /// # Cancel safety
    /// The same as [`run`](Self::run).
    pub async fn lead<T>(
        &self,
        key: impl Into<LockKey>,
        options: &LockOptions,
        mut term: impl AsyncFnMut(&LockGuard) -> ControlFlow<T>,
    ) -> Result<T, LockError> {
        let key = key.into();
        let options = options.timeout(Duration::MAX).max_waiters(UNLIMITED_WAITERS);

        let candidate = self.core.candidates.admit(&key, 1, Instant::FAR);
        if candidate.is_none()
            && self.core.driver.warnings().admit_once("two leaders", key.as_str())
        {
            log::warn!(
                warning = warning::SUSPICIOUS_INPUT, %key,
                "several calls of `lead` on this manager have the same key, so only one of them runs at \
                 a time; if they do different work, give each its own key"
            );
        }

        loop {
            match self.run_as(Role::Term, key.clone(), &options, &mut term).await {
                Ok(ControlFlow::Break(value)) => return Ok(value),
                Ok(ControlFlow::Continue(())) => {}
                Err(error)
                    if (error.is_lost() || error.is_temporary()) && !self.core.is_closed() =>
                {
                    log::debug!(%key, %error, "no longer the leader");
                    let pause = LONGEST_PAUSE_AFTER_LOSS.mul_f64(fastrand::f64());
                    self.core.driver.sleep_until(Instant::now() + pause).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
