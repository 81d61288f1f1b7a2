//! Computes the value of a recorded flight under its lock, and records it.

use std::{sync::Arc, time::Duration};

use super::{FlightCall, hold_computation};
use crate::{
    api::{acquire, body::release, guard::UnfencedGuard},
    engine::flights::{Audience, Leader, SharedValue},
    single_flight::{
        error::SingleFlightError,
        options::Failures,
        record::{Lookup, UNRECORDABLE, ValueRecord},
        write::Write,
    },
    store::values::Written,
    types::{error::LockError, fence::FencingToken},
    util::{log, throttle::Kind, warning::NOT_RECORDED},
};

impl<T: Clone + Send + Sync + 'static, E, K: Copy, P: Failures<E>> FlightCall<'_, T, E, K, P> {
    /// `lookup` is the result of the read under the lock.
    pub(super) async fn compute_and_record(
        &self,
        record: &ValueRecord<T>,
        guard: UnfencedGuard,
        lookup: Lookup<T>,
        leader: Leader<'_>,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Result<T, SingleFlightError<E>> {
        // Otherwise a dropped request would end during the write, and warn of it.
        let _protected = guard.section.protect();
        let before_computation = self.manager.flights.calls_so_far();

        // An `await` in an arm of a `match` on this future would double the size of the caller's.
        let computed = hold_computation(&guard, compute).await;
        let outcome = match computed {
            Ok(Ok(value)) => match self.write_of(record, &value, &lookup) {
                Some(write) => {
                    return Ok(self.record(write, guard, leader, value, before_computation).await);
                }
                None => Ok(leader.publish_value(value, before_computation)),
            },
            Ok(Err(error)) => self.settle(leader, Err(error)),
            Err(lost) => {
                drop(leader);
                Err(lost.into())
            }
        };

        release(guard).await;
        outcome
    }

    /// Publishes the value after the first attempt to write it. Only that shows whether another
    /// process has invalidated it, so that the calls since then must not get it.
    async fn record(
        &self,
        write: Write,
        guard: UnfencedGuard,
        leader: Leader<'_>,
        value: T,
        before_computation: Audience,
    ) -> T {
        let before_write = self.manager.flights.calls_so_far();
        // A caller that got no value would repeat the work if the write is given up.
        let after_failure =
            if self.options.is_repeatable { before_computation } else { Audience::Joined };

        let value = Arc::new(value);
        let publish = leader.publish_later(Arc::clone(&value) as SharedValue);
        let writing = write.start(guard, move |written| match written {
            Some(Written::Stored) => publish(before_write),
            Some(Written::Invalidated) => publish(before_computation),
            Some(Written::LockLost) | None => publish(after_failure),
        });

        writing.finish().await;
        Arc::unwrap_or_clone(value)
    }

    /// Returns the write of a value. If that cannot be recorded, work that must not be repeated
    /// records that it has run.
    fn write_of(&self, record: &ValueRecord<T>, value: &T, lookup: &Lookup<T>) -> Option<Write> {
        let text = self.text_of(record, value, lookup);

        // The lease is renewed meanwhile, so it is no limit if only this write fails. Work that may be
        // repeated is not worth keeping the lock for.
        if self.options.is_repeatable {
            return Some(self.write(record, text?, Duration::ZERO));
        }
        Some(self.write(
            record,
            text.unwrap_or_else(|| UNRECORDABLE.to_owned()),
            self.settings.expire,
        ))
    }

    fn write(&self, record: &ValueRecord<T>, text: String, retry_for: Duration) -> Write {
        Write { name: self.record_name(), text, lifetime: record.lifetime(), retry_for }
    }

    /// Returns the text of a value's record, or logs why it has none.
    fn text_of(&self, record: &ValueRecord<T>, value: &T, lookup: &Lookup<T>) -> Option<String> {
        let text = match lookup {
            Lookup::Unreadable(reason) => Err(format!(
                "the existing record has another type or version ({reason}), and is left alone; set \
                 `version` to give each type its own record"
            )),
            _ => record.text_of(value),
        };

        text.inspect_err(|cause| self.warn_of_value(cause)).ok()
    }

    fn warn_of_value(&self, cause: &str) {
        let key = &self.id.key;
        let kind = Kind::named(NOT_RECORDED, "values that cannot be recorded");
        let result = if self.options.is_repeatable { "compute it again" } else { "fail" };

        if self.manager.driver.warnings().admit(kind, key) {
            log::warn!(
                warning = NOT_RECORDED, %key, error = %cause,
                "value not recorded; later calls {result}"
            );
        }
    }

    /// Recomputes a stale value, unless another caller is already doing so. All other callers get
    /// the stale value.
    pub(super) async fn refresh(
        &self,
        record: &ValueRecord<T>,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Option<T> {
        // If a caller in this process is refreshing the value, this fails without a request.
        let options = self.options.lock_options().timeout(Duration::ZERO);
        let key = self.id.key.clone();
        let acquired = acquire::acquire(self.manager, key, &options, self.access()).await;
        let guard = acquired.inspect_err(|error| self.warn_of_refresh(error)).ok()?;
        let _protected = guard.section.protect();

        let (value, text) = self.refresh_under(record, &guard, compute).await.unzip();
        match text.flatten() {
            // Without a write the stale value stays, so neither a retry nor a marker is needed.
            Some(text) => {
                self.write(record, text, Duration::ZERO).start(guard, drop).finish().await
            }
            None => drop(release(guard).await),
        }
        value
    }

    /// On a full server, each call for a stale value fails in this way.
    fn warn_of_refresh(&self, error: &LockError) {
        if let LockError::Backend { source, .. } = error
            && self.admit_warning("refreshes that got no lock")
        {
            log::warn!(key = %self.id.key, error = %source, "recorded value not refreshed");
        }
    }

    /// Returns the recorded value if it is fresh. Otherwise it returns a new one, with its text.
    async fn refresh_under(
        &self,
        record: &ValueRecord<T>,
        guard: &UnfencedGuard,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Option<(T, Option<String>)> {
        let read = self.read(record, Some(guard)).await;
        let lookup = read.inspect_err(|error| self.warn_of_read(error)).ok()?;
        if let Lookup::Fresh(found) = lookup {
            return Some((found.value, None));
        }

        // The loss of the lock has already been logged.
        let computed = hold_computation(guard, compute).await.ok()?;
        let Ok(value) = computed else {
            if self.admit_warning("refreshes whose computation failed") {
                log::warn!(key = %self.id.key, "recorded value not refreshed: the computation failed");
            }
            return None;
        };

        let text = self.text_of(record, &value, &lookup);
        Some((value, text))
    }
}
