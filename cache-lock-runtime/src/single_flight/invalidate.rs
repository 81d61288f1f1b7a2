//! Discards the value of a single flight.
//!
//! A value is recorded only under its lock's owner token. So once this call has had the lock, each
//! computation that began earlier has recorded its value, or can no longer do so.

#[cfg(feature = "serde")]
use std::{sync::Arc, time::Duration};

use super::options::{AnyKind, SingleFlight};
#[cfg(feature = "serde")]
use crate::{
    api::body::release,
    engine::{manager_core::Core, scope},
    store::values::ValueName,
    types::{
        error::BackendErrorKind,
        options::{LockOptions, Role},
    },
    util::clock::Instant,
};
use crate::{
    api::{acquire, manager::LockManager},
    types::{error::LockError, key::LockKey},
};

impl LockManager {
    /// Discards the value of a [single flight](Self::single_flight), so that the next caller
    /// computes it again. Call it after you have changed the data that the value comes from.
    ///
    /// ```
    /// # #[cfg(feature = "serde")]
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// # use std::{convert::Infallible, time::Duration};
    /// # use cache_lock::{LockManager, SingleFlight};
    /// # let locks = LockManager::in_memory();
    /// let cache = SingleFlight::new().record(Duration::from_secs(60)).repeatable();
    /// let price = |cents: u32| locks.single_flight("price:7", &cache, async move || Ok(cents));
    ///
    /// assert_eq!(price(100).await?, 100);
    /// locks.invalidate("price:7", &cache).await?;
    /// assert_eq!(price(120).await?, 120);
    /// # Ok::<(), cache_lock::SingleFlightError<Infallible>>(()) }).unwrap();
    /// ```
    ///
    /// For a recorded value, the call waits for a running computation, up to the `timeout` of
    /// `options`, and then deletes the record of that [`version`](SingleFlight::version). Once it
    /// has returned `Ok`, no process reads the old record, and no computation that began before the
    /// call records its value. A body that holds the lock of `key` may call it too.
    ///
    /// This process also drops the value that it keeps, and its later callers join no earlier
    /// computation. Other processes still have the values that they [`keep`](SingleFlight::keep), or
    /// that they could not record, and a caller there may join a read that is already under way.
    ///
    /// # Errors
    /// Those of [`acquire`](Self::acquire), and [`LockError::Nested`] inside the flight's own
    /// computation. After any error the old value may still be recorded, so repeat the call. This
    /// process has dropped its own value all the same.
    ///
    /// # Cancel safety
    /// A cancelled call may or may not have discarded the value. It leaves no lock behind.
    pub async fn invalidate<K: AnyKind, P>(
        &self,
        key: impl Into<LockKey>,
        options: &SingleFlight<K, P>,
    ) -> Result<(), LockError> {
        let key = key.into();
        acquire::check_size(&key)?;
        if let Err(problem) = key.validate() {
            return Err(LockError::InvalidKey { key, problem });
        }

        let deleted = match options.kind.recorded_version() {
            #[cfg(feature = "serde")]
            Some(version) => {
                let name = ValueName { key: key.clone(), version };
                delete_record(self.core(), &name, &options.lock_options()).await
            }
            _ => Ok(()),
        };

        // This comes last, since a flight may have read the record until now.
        self.core().flights.invalidate(&key);
        deleted
    }
}

#[cfg(feature = "serde")]
async fn delete_record(
    manager: &Arc<Core>,
    name: &ValueName,
    options: &LockOptions,
) -> Result<(), LockError> {
    let key = &name.key;
    let values = manager.backend.values.clone();
    let values = values.map_err(|error| LockError::backend(key, Duration::ZERO, error))?;

    let delete = async || {
        let started = Instant::now();
        let deleted = values.delete(name, started + manager.attempt_timeout).await;

        deleted.map_err(|error| {
            manager.counts.failed_request(key);
            LockError::backend(key, started.elapsed(), error)
        })
    };

    let acquired = match scope::enclosing_on(manager.id, key) {
        // That computation would record its value afterwards.
        Some(body) if matches!(body.lease.settings.role, Role::Flight { .. }) => {
            return Err(LockError::cycle(key.clone(), scope::keys_from(manager.id, key)));
        }
        Some(body) => {
            body.lease.check(Instant::now())?;
            return delete().await;
        }
        None => {
            acquire::acquire(manager, key.clone(), options, acquire::Access::exclusive(false)).await
        }
    };

    match acquired {
        Ok(guard) => {
            delete().await?;
            release(guard).await;
            Ok(())
        }
        // A crashed holder or a full server would otherwise leave the old value to all readers.
        Err(error) if still_deletes(&error) => delete().await.and(Err(error)),
        Err(error) => Err(error),
    }
}

/// Whether the server is likely to execute a deletion after this failure of an acquisition.
#[cfg(feature = "serde")]
fn still_deletes(error: &LockError) -> bool {
    match error {
        LockError::Backend { source, .. } => source.kind() == BackendErrorKind::OutOfMemory,
        other => other.is_contended(),
    }
}
