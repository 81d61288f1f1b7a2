//! A repeatable flight whose server fails, so that its process computes alone.
//!
//! The leader stays in its flight, so the waiting callers still share one computation. The value is
//! not kept in place of a record, since the process would then miss an invalidation after the
//! outage.

use std::{future::pending, pin::pin, time::Duration};

use super::FlightCall;
use crate::{
    engine::flights::{Leader, is_outage},
    single_flight::{error::SingleFlightError, options::Failures},
    types::{error::LockError, fence::FencingToken, waiter::Refusal},
    util::{clock::Instant, log, throttle::Kind},
};

/// How often a leader that waits for its lock checks whether its requests fail. A longer time
/// delays its callers in an outage, and a shorter one wakes it more often.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl<T, K, P> FlightCall<'_, T, K, P>
where
    T: Clone + Send + Sync + 'static,
    K: Copy,
{
    /// Only the lock can provide a fencing token.
    pub(super) fn may_compute_alone(&self) -> bool {
        self.options.is_repeatable && !self.settings.fenced
    }

    /// Whether this call computes alone after `error`. An error that cannot pass, such as a wrong
    /// password, must not go unnoticed.
    pub(super) fn computes_alone_after(&self, error: &LockError) -> bool {
        self.may_compute_alone()
            && matches!(error, LockError::Backend { .. } if error.is_retryable())
    }

    pub(super) fn skips_the_server(&self) -> bool {
        let manager = self.manager;
        self.may_compute_alone() && manager.flights.outages.affects(&manager.backend, &self.id.key)
    }

    /// Returns the error of a failed request for the lock, which the key's queue would retry until
    /// the timeout. It never returns for a call that needs the lock.
    pub(super) async fn failed_request(&self) -> LockError {
        if !self.may_compute_alone() {
            return pending().await;
        }

        let manager = self.manager;
        let key = &self.id.key;
        loop {
            manager.driver.sleep_until(Instant::now() + CHECK_INTERVAL).await;

            if let Some(Refusal::Backend(error)) = manager.queues.reason_to_wait(key)
                && error.is_transient()
            {
                let error = manager.backend.store.locate(key, error);
                return LockError::backend(key, self.started.elapsed(), error);
            }
        }
    }

    /// Returns the outcome of a leader that has not computed, unless it computes alone instead.
    pub(super) async fn or_compute_alone<E>(
        &self,
        outcome: Result<T, SingleFlightError<E>>,
        leader: Leader<'_>,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Result<T, SingleFlightError<E>>
    where
        P: Failures<E>,
    {
        match outcome {
            Err(SingleFlightError::Lock(error)) if self.computes_alone_after(&error) => {
                self.report(&error);
            }
            outcome => return outcome,
        }

        // Boxed, so that the user's future stays small.
        Box::pin(self.compute_alone(leader, compute)).await
    }

    fn report(&self, error: &LockError) {
        let LockError::Backend { key, source, .. } = error else { return };
        let manager = self.manager;

        if is_outage(source) {
            let attempt = manager.attempt_timeout;
            manager.flights.outages.begin(&manager.backend, &manager.driver, key, attempt);
        }

        if manager.driver.warnings().admit(Kind::new("failures of repeatable flights"), key) {
            log::warn!(
                %key, error = %source,
                "repeatable flights compute without the server, and record nothing, until it recovers"
            );
        }
    }

    /// Computes without the lock and the record.
    pub(super) async fn compute_alone<E>(
        &self,
        leader: Leader<'_>,
        compute: impl AsyncFnOnce(Option<FencingToken>) -> Result<T, E>,
    ) -> Result<T, SingleFlightError<E>>
    where
        P: Failures<E>,
    {
        if !self.plan.local {
            leader.begin_alone();
        }

        // It lasts until the value is published, or a drain would refuse the waiting callers.
        let _section = self.manager.sections.enter(&self.id.key);
        let computed = self.compute_locally(pin!(compute(None))).await?;
        self.settle(leader, computed)
    }
}
