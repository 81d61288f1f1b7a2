//! Single flight: when many callers request the same value, only one computes it.
//!
//! Call [`LockManager::single_flight`] with [`SingleFlight`] options. The other types in this
//! module are the type parameters of those options. They select where a value is shared
//! ([`Locked`], [`Local`], `Recorded`) and how errors are handled ([`Retry`], [`Share`]).
//!
//! | what the caller finds | round trips to the server |
//! |---|---|
//! | a computation or a kept value in its own process | 0 |
//! | a recorded value | 1, shared by the callers in the process that began before it |
//! | a stale recorded value that another caller is refreshing | 1, and 1 more from another process |
//! | no value, without `record` | 2: acquire, release |
//! | no value, with `record` | 5: read, acquire, read again, write, release |

use self::typed::fly;
#[cfg(doc)]
use crate::types::error::LockError;
use crate::{
    api::manager::LockManager,
    types::{fence::FencingToken, key::LockKey},
};

mod error;
#[cfg(feature = "serde")]
mod handover;
mod invalidate;
mod join;
mod lead;
mod options;
#[cfg(feature = "serde")]
mod record;
mod typed;
mod within;
#[cfg(feature = "serde")]
mod write;

#[cfg(feature = "serde")]
pub use self::options::Recorded;
pub use self::{
    error::SingleFlightError,
    options::{AnyKind, Failures, Fenced, Kind, Local, Locked, Retry, Share, SingleFlight},
};

impl LockManager {
    /// Computes a value once for many callers: one caller computes it, and the others get its
    /// result.
    ///
    /// [`SingleFlight`] sets how widely and for how long the value is shared. It can stay in this
    /// process, or be recorded in the store for all processes, which gives you a cache without
    /// stampedes.
    ///
    /// ```
    /// # #[cfg(feature = "serde")]
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// # use std::time::Duration;
    /// # use cache_lock::{LockKey, LockManager, SingleFlight};
    /// # async fn ask_the_bank(currency: &str) -> Result<f64, !> { Ok(1.08) }
    /// # let locks = LockManager::in_memory();
    /// let minute = Duration::from_mins(1);
    /// let rates = SingleFlight::new().record(minute).stale(minute).repeatable();
    ///
    /// let key = LockKey::new("rate").part("USD");
    /// let rate = locks.single_flight(key, &rates, || async { ask_the_bank("USD").await }).await?;
    /// # assert_eq!(rate, 1.08);
    /// # Ok::<(), cache_lock::SingleFlightError<!>>(()) }).unwrap();
    /// ```
    ///
    /// The computation runs in the caller's future, and no task is spawned. If that future is not
    /// polled, the other callers wait until their timeouts. If the computation fails, panics or is
    /// dropped, the next waiter runs its own computation. If its process crashes, the next waiter
    /// does so when the lease expires. An error goes only to the caller that computed, unless you
    /// set [`share_errors`](SingleFlight::share_errors). If all callers may give up before the
    /// computation ends, as the clients of a web server do, spawn the call as a task.
    ///
    /// The computation that a caller joins may have begun before that caller's own last write, so
    /// the value may not reflect that write. Call [`invalidate`](Self::invalidate) after the write to
    /// prevent that.
    ///
    /// A caller that finds the value in its process sends no command, and concurrent callers share
    /// the read of a recorded value. The [module documentation](crate::single_flight) lists the round
    /// trips.
    ///
    /// Within a process, values of different types under one key are kept apart. In the store they
    /// collide, so use each key for one type, and change [`version`](SingleFlight::version) when
    /// that type changes. That repeats the computation, so record only an ID for work that must run
    /// once.
    ///
    /// # Errors
    /// [`SingleFlightError::Compute`] if the computation fails. [`SingleFlightError::Lock`] with
    /// the errors of [`acquire`](Self::acquire), in particular:
    ///
    /// - [`LockError::Contended`] if other callers were computing until the timeout.
    /// - [`LockError::Nested`] inside a body or computation that this call would wait for.
    /// - [`LockError::UnreadableValue`] if the recorded value has another type.
    /// - [`LockError::UnrecordableValue`] if an earlier call could not record its value.
    /// - [`LockError::Lost`] if the lock is lost during the computation (except with
    ///   [`OnLost::Finish`](crate::OnLost::Finish)).
    ///
    /// A recorded flight computes only after a successful read of the record under the lock. If
    /// that read fails until the timeout, the call fails with [`LockError::Backend`]. During an
    /// outage, the write of the value is retried while the lease lasts, for at most one `expire`.
    /// The call waits for that no longer than `timeout`, and not at all if the server is full or
    /// overloaded. A [`repeatable`](SingleFlight::repeatable) flight computes instead of failing.
    ///
    /// A value cannot be recorded if it exceeds [`max_size`](SingleFlight::max_size), or if JSON would
    /// change it, as it would NaN or `Some(None)`. It is still returned to the callers that are
    /// waiting in its process, and a warning names the cause.
    ///
    /// # Cancel safety
    /// Cancelling drops the computation and then releases the lock in the background. The next
    /// waiter computes. If the computation has already ended, its value is still recorded.
    pub async fn single_flight<T, E, K, P>(
        &self,
        key: impl Into<LockKey>,
        options: &SingleFlight<K, P>,
        compute: impl AsyncFnOnce() -> Result<T, E>,
    ) -> Result<T, SingleFlightError<E>>
    where
        T: Clone + Send + Sync + 'static,
        K: Kind<T>,
        P: Failures<E>,
    {
        fly(self.core(), key.into(), options, false, async |_| compute().await).await
    }

    /// Like [`single_flight`](Self::single_flight), but passes the lock's [`FencingToken`] to the
    /// computation, so that it can fence its writes. It never computes without the lock, even if it
    /// is [`repeatable`](SingleFlight::repeatable).
    ///
    /// ```
    /// # #[cfg(feature = "serde")]
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// # use std::time::Duration;
    /// # use cache_lock::{FencingToken, LockManager, SingleFlight};
    /// # async fn migrate(token: FencingToken) -> Result<u32, !> { Ok(7) }
    /// # let locks = LockManager::in_memory();
    /// // Raise the version with each schema, or a release may find the old record and not migrate.
    /// let once = SingleFlight::new().record(Duration::from_mins(10)).version(7);
    /// let version =
    ///     locks.single_flight_fenced("schema", &once, |token| async move { migrate(token).await });
    /// assert_eq!(version.await?, 7);
    /// # Ok::<(), cache_lock::SingleFlightError<!>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The same as [`single_flight`](Self::single_flight).
    ///
    /// # Cancel safety
    /// The same as [`single_flight`](Self::single_flight).
    pub async fn single_flight_fenced<T, E, K, P>(
        &self,
        key: impl Into<LockKey>,
        options: &SingleFlight<K, P>,
        compute: impl AsyncFnOnce(FencingToken) -> Result<T, E>,
    ) -> Result<T, SingleFlightError<E>>
    where
        T: Clone + Send + Sync + 'static,
        K: Kind<T> + Fenced,
        P: Failures<E>,
    {
        let compute = async |token: Option<FencingToken>| {
            let token = token.expect("a kind that is `Fenced` computes under its lock");
            compute(token).await
        };
        fly(self.core(), key.into(), options, true, compute).await
    }
}
