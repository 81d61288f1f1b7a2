//! A recorded flight that waits for its lock while another process computes.
//!
//! If each waiter took the lock only to read the value, the last of many would time out. So a waiter
//! also reads without the lock: at each hint that the value may be there, and once shortly before
//! its timeout. The first waiter that finds the value under the lock announces it to the others.

use std::{future::poll_fn, ops::ControlFlow, pin::pin, sync::Arc, task::Poll};

use super::FlightCall;
use crate::{
    api::guard::UnfencedGuard,
    engine::flights::Leader,
    single_flight::{
        error::SingleFlightError,
        options::Failures,
        record::{Lookup, ValueRecord},
    },
    util::clock::Instant,
};

/// How a wait ends, unless the call fails or another leader publishes an outcome.
pub(super) enum Waited<T> {
    Lock(UnfencedGuard),
    FreshValue(T),
}

impl<T, K, P> FlightCall<'_, T, K, P>
where
    T: Clone + Send + Sync + 'static,
    K: Copy,
{
    pub(super) async fn wait_for_lock_or_value<E>(
        &self,
        record: &ValueRecord<T>,
        leader: &Leader<'_>,
    ) -> ControlFlow<Result<T, SingleFlightError<E>>, Waited<T>>
    where
        P: Failures<E>,
    {
        let mut reading = pin!(leader.watched(self.read_at_hints(record)));
        let mut acquiring = pin!(self.acquire(leader));
        let mut is_reading = true;

        let acquired = poll_fn(|context| {
            // The reads come first, so that they see the holder of the first response.
            if is_reading && let Poll::Ready(found) = reading.as_mut().poll(context) {
                is_reading = false;
                if let Some(value) = found {
                    return Poll::Ready(ControlFlow::Continue(Waited::FreshValue(value)));
                }
            }

            acquiring.as_mut().poll(context).map(|acquired| acquired.map_continue(Waited::Lock))
        })
        .await;

        let is_contended = matches!(
            &acquired,
            ControlFlow::Break(Err(SingleFlightError::Lock(error))) if error.is_contended()
        );

        // A short timeout may end before the last read, which gets the rest of the call's attempt.
        let give_up = self.manager.attempt_end(self.started, self.settings.expire);
        if is_contended
            && is_reading
            && let Some(Some(value)) = self.manager.driver.within(give_up, reading).await
        {
            return ControlFlow::Continue(Waited::FreshValue(value));
        }

        acquired
    }

    /// Returns `None` once the last read has found no fresh value. A failed read decides nothing,
    /// since only the read under the lock permits a computation.
    async fn read_at_hints(&self, record: &ValueRecord<T>) -> Option<T> {
        let watch = self.manager.queues.value_hints.watch(&self.id.key);
        // This is early enough for the value to reach the callers that wait behind this one.
        let last_read = self.deadline - self.settings.slack();

        let mut hint = watch.next_hint();
        while Instant::now() < last_read {
            self.manager.driver.within(last_read, hint).await;

            hint = watch.next_hint();
            if let Ok(Lookup::Fresh(value)) = self.read(record).await {
                return Some(value);
            }
        }

        None
    }

    /// Waits as for a release, after the value was read without the lock. The request for the lock
    /// may still succeed, and the program may exit as soon as the call returns.
    pub(super) async fn wait_for_abandoned_request(&self) {
        if self.settings.background_release {
            return;
        }

        let give_up = self.manager.attempt_end(Instant::now(), self.settings.expire);
        self.manager.driver.within(give_up, self.manager.queues.given_back(&self.id.key)).await;
    }

    /// Spares the other waiters their turns at the lock. If it fails, they still get those.
    pub(super) fn announce(&self) {
        let Ok(values) = &self.manager.backend.values else { return };
        let values = Arc::clone(values);
        let key = self.id.key.clone();
        let give_up = self.manager.attempt_end(Instant::now(), self.settings.expire);

        self.manager.driver.spawn(async move {
            let _ = values.announce(&key, give_up).await;
        });
    }
}
