//! A recorded flight that waits for its lock while another process computes.
//!
//! If each waiter took the lock only to read the value, the last of many would time out. So a waiter
//! also reads without the lock: at each hint that the value may be there, and once shortly before
//! its timeout. There are two hints, and neither costs a request: a response names another holder
//! than the last one, or a waiter that has found the value under the lock announces it.

use std::{
    future::{pending, poll_fn},
    ops::ControlFlow,
    pin::pin,
    sync::Arc,
    task::Poll,
};

use super::{FlightCall, Outcome};
use crate::{
    api::guard::UnfencedGuard,
    driver::race,
    engine::flights::Leader,
    protocol::key_queue::Status,
    single_flight::{
        error::SingleFlightError,
        record::{Found, Lookup, ValueRecord},
    },
    util::clock::Instant,
};

/// How a wait ends, unless the call fails or another leader publishes an outcome.
pub(super) enum Waited {
    Lock(UnfencedGuard),
    FreshValue(Found),
}

impl FlightCall<'_> {
    pub(super) async fn wait_for_lock_or_value(
        &self,
        record: &ValueRecord,
        leader: &Leader<'_>,
    ) -> ControlFlow<Outcome, Waited> {
        let mut reading = pin!(leader.watched(self.read_at_hints(record, leader)));
        let mut acquiring = pin!(self.acquire(leader));
        let mut is_reading = true;

        let acquired = poll_fn(|context| {
            // This comes first, since the reads observe the queue that it joins.
            if let Poll::Ready(acquired) = acquiring.as_mut().poll(context) {
                return Poll::Ready(acquired.map_continue(Waited::Lock));
            }

            if is_reading && let Poll::Ready(found) = reading.as_mut().poll(context) {
                is_reading = false;
                if let Some(value) = found {
                    return Poll::Ready(ControlFlow::Continue(Waited::FreshValue(value)));
                }
            }
            Poll::Pending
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
    async fn read_at_hints(&self, record: &ValueRecord, leader: &Leader<'_>) -> Option<Found> {
        // This is early enough for the value to reach the callers that wait behind this one.
        let last_read = self.deadline - self.settings.slack();

        let mut holder = None;
        let mut announced = leader.next_announcement();
        while Instant::now() < last_read {
            let hint = race(announced, self.change_of_holder(&mut holder));
            self.manager.driver.within(last_read, hint).await;

            announced = leader.next_announcement();
            if let Ok(Lookup::Fresh(found)) = self.read(record, None).await {
                return Some(found);
            }
        }

        None
    }

    /// Waits until a response names another holder than `known`, and updates that.
    async fn change_of_holder(&self, known: &mut Option<u64>) {
        loop {
            let last = *known;
            let has_changed = |status: Status| status.holder != last;

            *known = match self.manager.queues.observe(&self.id.key, has_changed).await {
                Some(status) => status.holder,
                None => pending().await,
            };
            if last.is_some() {
                return;
            }
        }
    }

    /// Waits as for a release, after the value was read without the lock. The request for the lock
    /// may still succeed, and the program may exit as soon as the call returns.
    pub(super) async fn wait_for_abandoned_request(&self) {
        if self.settings.background_release {
            return;
        }

        let give_up = self.manager.attempt_end(Instant::now(), self.settings.expire);
        let given_back = self.manager.queues.observe(&self.id.key, |status| !status.is_giving_back);
        self.manager.driver.within(give_up, given_back).await;
    }

    /// Spares the other waiters their turns at the lock. If it fails, they still get those.
    pub(super) fn announce(&self) {
        let Ok(values) = &self.manager.backend.values else { return };
        let values = Arc::clone(values);
        let key = self.manager.namespace.qualify(&self.id.key);
        let give_up = self.manager.attempt_end(Instant::now(), self.settings.expire);

        self.manager.driver.spawn(async move {
            let _ = values.announce(&key, give_up).await;
        });
    }
}
