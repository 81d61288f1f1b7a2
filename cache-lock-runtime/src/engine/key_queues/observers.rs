//! Lets a client of the lock wait for a change in a key's queue, which costs no request.

use std::{sync::Arc, task::Waker};

use super::{KeyQueues, key_map::EntryState};
use crate::{
    protocol::key_queue::Status,
    types::{key::LockKey, kind::Lane},
};

impl KeyQueues {
    /// Waits until the queue of an exclusive lock has a wanted status. Returns `None` once it is idle.
    pub(crate) async fn observe(
        &self,
        key: &LockKey,
        is_wanted: impl Fn(Status) -> bool,
    ) -> Option<Status> {
        let entry = self.keys.get(key, Lane::Exclusive)?;

        loop {
            let signal;
            let change = {
                let mut state = entry.lock();
                let status = state.queue.status()?;
                if is_wanted(status) {
                    return Some(status);
                }

                // Created under the key's mutex, so that no event falls between the check and this.
                let observers = state.observers.get_or_insert_with(|| (status, Arc::default()));
                signal = Arc::clone(&observers.1);
                signal.notified()
            };

            change.await;
        }
    }
}

impl EntryState {
    /// Runs after each event. The wakers go into `wake`, since the key's mutex is held.
    ///
    /// A mere poll of a waiter can be an event, so waking its task without a change would never end.
    #[inline]
    pub(super) fn notify_observers(&mut self, wake: &mut Vec<Waker>) {
        if let Some(observers) = self.observers.take_if(|it| self.queue.status() != Some(it.0)) {
            wake.extend(observers.1.notify_later().into_iter().flatten());
        }
    }
}
