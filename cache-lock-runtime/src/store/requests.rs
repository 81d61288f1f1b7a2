//! The requests that a store owns, as the store sees them.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::{
    protocol::messages::{
        AcquireError, AcquireRequest, AcquireResponse, ReleaseOutcome, ReleaseRequest,
    },
    types::{error::BackendError, namespace::StoredKey},
    util::clock::Instant,
};

/// A request for a lock, and the receiver of its response.
pub(crate) trait Acquisition: Send + Sync {
    fn request(&self) -> &AcquireRequest;

    /// The store calls [`Progress::begin`] before it sends or completes the request.
    fn progress(&self) -> &Progress;

    /// Reports, before the result, that a pass has not found the old token's record.
    #[cfg_attr(not(feature = "redis"), allow(dead_code, reason = "only Redis reports it"))]
    fn pass_missed(&self) {}

    /// Delivers the result. It may submit further requests, so the store must hold none of its
    /// mutexes during the call.
    fn complete(&self, result: Result<AcquireResponse, AcquireError>);
}

/// The end of a lease or of a wait, and the receiver of its outcome.
pub(crate) trait Release: Send + Sync {
    fn key(&self) -> &StoredKey;

    fn request(&self) -> &ReleaseRequest;

    /// Reports a failed attempt. The store keeps retrying.
    fn failed(&self, error: &BackendError);

    /// Called once. `None` if the record expired before the server responded.
    fn complete(&self, outcome: Option<ReleaseOutcome>);
}

/// Decides the race between sending a queued request and withdrawing it.
#[derive(Debug, Default)]
pub(crate) struct Progress(AtomicU64);

const QUEUED: u64 = 0;
const WITHDRAWN: u64 = u64::MAX;

impl Progress {
    /// Marks the request as sent. Returns false if it was withdrawn.
    pub(crate) fn begin(&self, now: Instant) -> bool {
        self.leave_queue(now.as_nanos().max(1))
    }

    /// Marks a request that the server has refused as queued again.
    #[cfg(feature = "redis")]
    pub(crate) fn requeue(&self) {
        self.0.store(QUEUED, Ordering::Release);
    }

    /// Returns true if the request had not been sent, and now never will be.
    pub(crate) fn withdraw(&self) -> bool {
        self.leave_queue(WITHDRAWN)
    }

    #[cfg(feature = "redis")]
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.0.load(Ordering::Acquire) == WITHDRAWN
    }

    pub(crate) fn sent_at(&self) -> Option<Instant> {
        let state = self.0.load(Ordering::Acquire);
        (state != QUEUED && state != WITHDRAWN).then(|| Instant::from_nanos(state))
    }

    fn leave_queue(&self, state: u64) -> bool {
        self.0.compare_exchange(QUEUED, state, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}
