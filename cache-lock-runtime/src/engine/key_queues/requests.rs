//! The requests that the engine hands to the store, and the events that their responses become.

use std::{slice, sync::Arc, time::Duration};

use super::{KeyEntry, KeyQueues};
use crate::{
    driver::Running,
    protocol::messages::{
        AcquireError, AcquireRequest, AcquireResponse, Extended, Extension, ReleaseOutcome,
        ReleaseRequest,
    },
    store::{Acquisition, Deadline, Progress, Release},
    types::{error::BackendError, key::LockKey, lease::attempt, owner::OwnerToken},
    util::{clock::Instant, log, mutex::Mutex, slot::Slot},
};

pub(super) struct KeyAcquisition {
    pub(super) queues: Arc<KeyQueues>,
    pub(super) entry: Arc<KeyEntry>,
    pub(super) request: AcquireRequest,
    pub(super) progress: Progress,
}

impl Acquisition for KeyAcquisition {
    fn request(&self) -> &AcquireRequest {
        &self.request
    }

    fn progress(&self) -> &Progress {
        &self.progress
    }

    fn complete(&self, result: Result<AcquireResponse, AcquireError>) {
        if result.is_err() {
            self.queues.counts.failed_request(&self.entry.key);
        }
        self.queues.apply(&self.entry, |machine| machine.on_response(&self.request.token, result));
    }
}

/// Receives the outcome of a release, or the error of its first attempt. If the retries are
/// [awaited](ReleaseRequest::awaited_until), it receives the result of each attempt.
pub(crate) type ReleaseSlot = Slot<Result<ReleaseOutcome, BackendError>>;

pub(super) struct KeyRelease {
    queues: Arc<KeyQueues>,
    entry: Arc<KeyEntry>,
    request: ReleaseRequest,
    /// `None` for a release in the background, and once the caller has an error.
    caller: Mutex<Option<Arc<ReleaseSlot>>>,
    /// A shutdown waits for the release.
    _running: Running,
}

impl Release for KeyRelease {
    fn key(&self) -> &LockKey {
        &self.entry.key
    }

    fn request(&self) -> &ReleaseRequest {
        &self.request
    }

    fn failed(&self, error: &BackendError) {
        let caller = match self.request.awaited_until {
            Some(_) => self.caller.lock().clone(),
            None => self.caller.lock().take(),
        };

        if let Some(caller) = caller {
            caller.put(Err(error.clone()));
        }
    }

    fn complete(&self, outcome: Option<ReleaseOutcome>) {
        let was_passed_on =
            !self.queues.apply(&self.entry, |machine| machine.on_released(&self.request.token));

        let released = match outcome {
            // The pass for a caller that arrived meanwhile released the token first.
            Some(ReleaseOutcome::AlreadyExpired) if was_passed_on && self.request.in_time => {
                ReleaseOutcome::Released
            }
            Some(outcome) => outcome,
            None => return,
        };

        let caller = self.caller.lock().take();
        match caller {
            Some(caller) => caller.put(Ok(released)),
            None => {
                log::debug!(key = %self.entry.key, ?released, "lock released in the background")
            }
        }
    }
}

impl KeyQueues {
    /// Extends the readers' share, to find out whether more may join it.
    pub(super) fn check_share(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        check: Extension,
        now: Instant,
    ) {
        let queues = Arc::clone(self);
        let entry = Arc::clone(entry);

        self.driver.spawn(async move {
            let deadline = Deadline::at(now + attempt(queues.attempt, check.expire));
            let result = queues.store.extend(slice::from_ref(&check), deadline).await;
            let result = result.map(|(sent_at, extended)| (sent_at, extended[0]));

            if matches!(result, Ok((_, Extended::Gone))) {
                queues.record_is_gone(&check.key, &check.token);
            }
            queues.apply(&entry, |machine| machine.on_check_result(&check, now, result));
        });
    }

    /// Ends the leases of a token if its record is gone. The extension is too short to change the
    /// record.
    pub(super) fn verify(self: &Arc<Self>, key: &LockKey, token: OwnerToken) {
        let queues = Arc::clone(self);
        let check = [Extension { key: key.clone(), token, expire: Duration::from_millis(1) }];

        self.driver.spawn(async move {
            let deadline = Deadline::at(Instant::now() + queues.attempt);
            let result = queues.store.extend(&check, deadline).await;
            if result.is_ok_and(|(_, extended)| extended == [Extended::Gone]) {
                queues.record_is_gone(&check[0].key, &check[0].token);
            }
        });
    }

    pub(super) fn release_in_background(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        request: ReleaseRequest,
    ) {
        self.store.release(&[self.new_release(entry, request, None)]);
    }

    /// Prepares a release for [`Store::release`](crate::store::Store::release).
    pub(crate) fn new_release(
        self: &Arc<Self>,
        entry: &Arc<KeyEntry>,
        request: ReleaseRequest,
        caller: Option<Arc<ReleaseSlot>>,
    ) -> Arc<dyn Release> {
        Arc::new(KeyRelease {
            queues: Arc::clone(self),
            entry: Arc::clone(entry),
            request,
            caller: Mutex::new(caller),
            _running: self.driver.running(),
        })
    }
}
