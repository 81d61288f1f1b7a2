//! The leader of a flight whose value is recorded in the store.

use std::{pin::pin, time::Duration};

use super::FlightCall;
use crate::{
    api::{
        acquire,
        body::{hold, release},
        guard::UnfencedGuard,
    },
    engine::flights::{Leader, Position},
    single_flight::{
        error::SingleFlightError,
        options::Failures,
        record::{Destination, Lookup, ValueRecord},
    },
    store::values::ValueName,
    types::{
        error::{BackendErrorKind, LockError},
        fence::FencingToken,
    },
    util::{clock::Instant, log},
};

impl<T, K, P> FlightCall<'_, T, K, P>
where
    T: Clone + Send + Sync + 'static,
    K: Copy,
{
    pub(super) async fn find(
        &self,
        record: &ValueRecord<T>,
        leader: &Leader<'_>,
    ) -> Result<Lookup<T>, LockError> {
        let found = record
            .find(self.manager, &self.record_name(), self.settings.expire, self.deadline)
            .await;

        match found {
            Ok(lookup) => Ok(lookup),
            Err(error) => {
                leader.trouble(&error);
                Err(self.since_the_start(error))
            }
        }
    }

    fn record_name(&self) -> ValueName {
        ValueName { key: self.id.key.clone(), version: self.plan.version }
    }

    /// Computes and records the value under the lock, unless it has been recorded meanwhile.
    pub(super) async fn record_under<E>(
        &self,
        record: &ValueRecord<T>,
        guard: &UnfencedGuard,
        leader: Leader<'_>,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Result<T, SingleFlightError<E>>
    where
        P: Failures<E>,
    {
        // The previous holder may have recorded the value.
        let unreadable = match self.find(record, &leader).await {
            Ok(Lookup::Fresh(value)) => return Ok(leader.land(value, None)),
            Ok(Lookup::Unreadable(other)) => Some(other),
            Ok(Lookup::Stale(_) | Lookup::Missing) => None,
            // The record may exist, and another value would only lengthen the queue.
            Err(error) if is_overloaded(&error) => return Err(error.into()),
            // A redundant computation is harmless.
            Err(error) if error.is_retryable() => None,
            Err(error) => return Err(error.into()),
        };

        let computed = hold(guard, pin!(compute(guard.fencing_token()))).await?;
        let value = match computed {
            Ok(value) => value,
            Err(error) => return self.settle(leader, Err(error)),
        };

        match record.place(guard.key(), &value, unreadable) {
            Destination::Store(text) => {
                let value = leader.land(value, None);
                record.write(self.manager, guard, &self.record_name(), &text).await;
                Ok(value)
            }
            Destination::Process(time) => Ok(leader.land(value, Some(time))),
            Destination::Nowhere => Ok(leader.land(value, None)),
        }
    }

    /// Keeps a value in this process's memory, outside of a flight with waiting callers.
    async fn keep(&self, value: &T, time: Duration) {
        let caller = self.manager.flights.join(self.id.clone());
        if let Position::Lead(leader) = caller.turn(&self.manager.driver, Instant::now()).await {
            leader.land(value.clone(), Some(time));
        }
    }

    /// Recomputes a stale value, unless another caller is already doing so. All other callers get
    /// the stale value.
    pub(super) async fn refresh<E>(
        &self,
        record: &ValueRecord<T>,
        stale: T,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> T {
        // If a caller in this process is refreshing the value, this fails without a request.
        let options = self.options.lock_options().timeout(Duration::ZERO);
        let key = self.id.key.clone();
        let access = acquire::Access::exclusive(self.settings.fenced);
        let Ok(guard) = acquire::acquire(self.manager, key, &options, access).await else {
            return stale;
        };

        let fresh = self.refresh_under(record, &guard, compute).await;
        release(guard).await;
        fresh.unwrap_or(stale)
    }

    /// Returns the recorded value if it is fresh. Otherwise it computes and records a new one.
    async fn refresh_under<E>(
        &self,
        record: &ValueRecord<T>,
        guard: &UnfencedGuard,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Option<T> {
        let name = self.record_name();
        let expire = self.settings.expire;
        let unreadable = match record.find(self.manager, &name, expire, self.deadline).await.ok()? {
            Lookup::Fresh(value) => return Some(value),
            Lookup::Unreadable(other) => Some(other),
            Lookup::Stale(_) | Lookup::Missing => None,
        };

        // The loss of the lock has already been logged.
        let computed = hold(guard, pin!(compute(guard.fencing_token()))).await.ok()?;
        let Ok(value) = computed else {
            log::warn!(key = %name.key, "recorded value not refreshed: the computation failed");
            return None;
        };

        match record.place(&name.key, &value, unreadable) {
            Destination::Store(text) => record.write(self.manager, guard, &name, &text).await,
            Destination::Process(time) => self.keep(&value, time).await,
            Destination::Nowhere => {}
        }

        Some(value)
    }
}

fn is_overloaded(error: &LockError) -> bool {
    matches!(error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Overloaded)
}
