//! Computes the value of a recorded flight under its lock, and records it.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use super::{Computed, FlightCall, Next, Outcome, Work};
use crate::{
    api::{acquire, body::release, guard::UnfencedGuard},
    engine::{
        flights::{Audience, Leader, SharedValue},
        protection::Protected,
    },
    single_flight::{
        record::{Lookup, UNRECORDABLE, ValueRecord},
        write::Write,
    },
    store::values::Written,
    types::error::LockError,
    util::{log, throttle::Kind, warning::NOT_RECORDED},
};

/// A leader that computes a value for which there is no fresh record.
pub(super) struct Recording<'a> {
    /// Otherwise a dropped request would end during the write, and warn of it.
    protected: Option<Protected>,
    leader: Leader<'a>,
    pub(super) guard: UnfencedGuard,
    record: ValueRecord,
    /// The result of the read under the lock.
    lookup: Lookup,
    before_computation: Audience,
}

/// A caller that computes a stale value again. All other callers have got the stale one.
pub(super) struct Refresh {
    protected: Option<Protected>,
    pub(super) guard: UnfencedGuard,
    record: ValueRecord,
    lookup: Lookup,
    stale: SharedValue,
}

impl<'a> FlightCall<'a> {
    pub(super) fn begin_recording(
        &self,
        record: ValueRecord,
        guard: UnfencedGuard,
        lookup: Lookup,
        leader: Leader<'a>,
    ) -> Work<'a> {
        let protected = guard.section.protect();
        let before_computation = self.manager.flights.calls_so_far();
        Work::Recording(Recording { protected, leader, guard, record, lookup, before_computation })
    }

    pub(super) async fn finish_recording(
        &self,
        recording: Recording<'a>,
        computed: Result<Computed, LockError>,
    ) -> Outcome {
        let Recording { protected: _protected, leader, guard, record, lookup, before_computation } =
            recording;

        let outcome = match computed {
            Ok(Ok(value)) => match self.write_of(&record, &value, &lookup) {
                Some(write) => {
                    self.record(write, guard, leader, &value, before_computation).await;
                    return Ok(value);
                }
                None => Ok(leader.publish_value(value, before_computation)),
            },
            failed => self.settle(leader, failed),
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
        mut leader: Leader<'a>,
        value: &SharedValue,
        before_computation: Audience,
    ) {
        let before_write = self.manager.flights.calls_so_far();
        // A caller that got no value would repeat the work if the write is given up.
        let after_failure =
            if self.request.is_repeatable { before_computation } else { Audience::Joined };

        let publish = leader.publish_later(Arc::clone(value));
        let writing = write.start(guard, move |written| match written {
            Some(Written::Stored) => publish(before_write),
            Some(Written::Invalidated) => publish(before_computation),
            Some(Written::LockLost) | None => publish(after_failure),
        });

        writing.finish().await;
    }

    /// Returns the write of a value. If that cannot be recorded, work that must not be repeated
    /// records that it has run.
    fn write_of(
        &self,
        record: &ValueRecord,
        value: &SharedValue,
        lookup: &Lookup,
    ) -> Option<Write> {
        let text = self.text_of(record, value, lookup);

        // The lease is renewed meanwhile, so it is no limit if only this write fails. Work that may be
        // repeated is not worth keeping the lock for.
        if self.request.is_repeatable {
            return Some(self.write(record, text?, Duration::ZERO));
        }
        Some(self.write(
            record,
            text.unwrap_or_else(|| UNRECORDABLE.to_owned()),
            self.settings.expire,
        ))
    }

    fn write(&self, record: &ValueRecord, text: String, retry_for: Duration) -> Write {
        Write { name: self.record_name(), text, lifetime: record.lifetime(), retry_for }
    }

    /// Returns the text of a value's record, or logs why it has none.
    fn text_of(
        &self,
        record: &ValueRecord,
        value: &SharedValue,
        lookup: &Lookup,
    ) -> Option<String> {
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
        let result = if self.request.is_repeatable { "compute it again" } else { "fail" };

        if self.manager.driver.warnings().admit(kind, key) {
            log::warn!(
                warning = NOT_RECORDED, %key, error = %cause,
                "value not recorded; later calls {result}"
            );
        }
    }

    /// Prepares to compute a stale value again, unless another caller is already doing so.
    pub(super) async fn refresh(&self, record: &ValueRecord, stale: SharedValue) -> Next<'a> {
        // If a caller in this process is refreshing the value, this fails without a request.
        let options = self.request.lock.timeout(Duration::ZERO);
        let key = self.id.key.clone();
        let guard = match acquire::acquire(self.manager, key, &options, self.access()).await {
            Ok(guard) => guard,
            Err(error) => {
                self.warn_of_refresh(&error);
                return ControlFlow::Break(Ok(stale));
            }
        };
        let protected = guard.section.protect();

        let value = match self.read(record, Some(&guard)).await {
            Ok(Lookup::Fresh(found)) => found.value,
            Ok(lookup) => {
                let refresh = Refresh { protected, guard, record: *record, lookup, stale };
                return ControlFlow::Continue(Work::Refresh(refresh));
            }
            Err(error) => {
                self.warn_of_read(&error);
                stale
            }
        };

        release(guard).await;
        ControlFlow::Break(Ok(value))
    }

    /// On a full server, each call for a stale value fails in this way.
    fn warn_of_refresh(&self, error: &LockError) {
        if let LockError::Backend { source, .. } = error
            && self.admit_warning("refreshes that got no lock")
        {
            log::warn!(key = %self.id.key, error = %source, "recorded value not refreshed");
        }
    }

    /// Returns the new value, or the stale one if the computation has failed.
    pub(super) async fn finish_refresh(
        &self,
        refresh: Refresh,
        computed: Result<Computed, LockError>,
    ) -> SharedValue {
        let Refresh { protected: _protected, guard, record, lookup, stale } = refresh;

        let (text, value) = match computed {
            Ok(Ok(value)) => (self.text_of(&record, &value, &lookup), value),
            Ok(Err(_)) => {
                if self.admit_warning("refreshes whose computation failed") {
                    log::warn!(key = %self.id.key, "recorded value not refreshed: the computation failed");
                }
                (None, stale)
            }
            // The loss of the lock has already been logged.
            Err(_) => (None, stale),
        };

        match text {
            // Without a write the stale value stays, so neither a retry nor a marker is needed.
            Some(text) => {
                self.write(&record, text, Duration::ZERO).start(guard, drop).finish().await
            }
            None => drop(release(guard).await),
        }
        value
    }
}
