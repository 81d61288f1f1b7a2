//! The methods that each guard has from the [`UnfencedGuard`](super::guard::UnfencedGuard) inside it.

/// Defines them for a type with the field `guard`. `Deref` would not do, since a shared guard must not
/// pass for an exclusive one.
macro_rules! forward_to_guard {
    () => {
        /// Returns the key of the lock.
        #[must_use]
        pub fn key(&self) -> &LockKey {
            self.guard.key()
        }

        /// Returns how long the caller waited for the lock.
        #[must_use]
        pub fn waited(&self) -> Duration {
            self.guard.waited()
        }

        /// Returns the time until the lease expires unless it is extended, or zero if the lock is lost.
        #[must_use]
        pub fn remaining(&self) -> Duration {
            self.guard.remaining()
        }

        /// Returns `true` if the lock is lost, or may be lost.
        #[must_use]
        pub fn is_lost(&self) -> bool {
            self.guard.is_lost()
        }

        /// Waits until the lease is lost, and returns the reason, like [`UnfencedGuard::lost`].
        ///
        /// # Cancel safety
        /// This method is cancel safe. A later call reports a loss that happened in between.
        pub async fn lost(&self) -> LostReason {
            self.guard.lost().await
        }

        /// Extends the lease to end `duration` from now, unless it already ends later, like
        /// [`UnfencedGuard::extend`].
        ///
        /// # Errors
        /// The same as [`UnfencedGuard::extend`].
        ///
        /// # Cancel safety
        /// After a cancelled call, the lease is either unchanged or extended.
        pub async fn extend(&self, duration: Duration) -> Result<(), LockError> {
            self.guard.extend(duration).await
        }

        /// Releases the lock, like [`UnfencedGuard::release`].
        ///
        /// # Errors
        /// The same as [`UnfencedGuard::release`].
        ///
        /// # Cancel safety
        /// If the call is cancelled, the lock is released in the background.
        pub async fn release(self) -> Result<ReleaseOutcome, LockError> {
            self.guard.release().await
        }
    };
}

pub(super) use forward_to_guard;
