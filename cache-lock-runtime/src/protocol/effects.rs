//! The inputs and outputs of an event, apart from the key's own state.

use std::{sync::Arc, task::Waker, time::Duration};

use super::{
    cohort::YieldTimes,
    messages::{AcquireRequest, Extension, ReleaseRequest},
};
use crate::{
    types::{
        error::BackendError,
        kind::Lane,
        lease::attempt,
        namespace::StoredKey,
        owner::{OwnerToken, TokenSource},
    },
    util::clock::Instant,
};

/// How managers wait for each other on a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Waiting {
    /// An owner token waits until it gets the lock, on a waiting list if pushes arrive.
    #[default]
    Listed,
    /// The store ends a token with its response, so each request needs a new one. Waiters poll, and
    /// polls are expensive.
    Polled,
}

/// The time of an event, and the manager's settings and state.
#[derive(Debug)]
pub(crate) struct Env<'a> {
    pub(crate) key: &'a StoredKey,
    pub(crate) lane: Lane,
    pub(crate) waiting: Waiting,
    /// The manager's ID.
    pub(crate) manager: u64,
    pub(crate) tokens: &'a Arc<TokenSource>,
    /// The longest time that a request may take.
    pub(crate) attempt: Duration,
    /// False once pushes are known to be unavailable. The manager then cannot learn that other
    /// managers wait.
    pub(crate) may_receive_pushes: bool,
    /// Another manager can demand a lock from this one: pushes arrive, and no shutdown has begun.
    pub(crate) demandable: bool,
    /// A drain or a shutdown has begun.
    pub(crate) is_ending: bool,
    /// When the manager yields its locks.
    pub(crate) yield_times: YieldTimes,
    /// The most fencing tokens that one request reserves.
    pub(crate) max_token_range: u32,
    /// When the key's request was sent. `None` while it is queued, and if there is none.
    pub(crate) sent: Option<Instant>,
    pub(crate) now: Instant,
}

impl Env<'_> {
    /// The longest time that a request for such a lease may take.
    pub(super) fn attempt(&self, expire: Duration) -> Duration {
        attempt(self.attempt, expire)
    }
}

/// What the engine must do after an event.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// An acquisition to be sent.
    pub(crate) acquire: Option<AcquireRequest>,
    /// A release to be sent.
    pub(crate) release: Option<ReleaseRequest>,
    /// Permits to be released. One event may end several.
    pub(crate) freed_permits: Vec<ReleaseRequest>,
    /// An extension whose reply decides whether more readers may join the share.
    pub(crate) check: Option<Box<Extension>>,
    /// Held tokens whose record may be gone.
    pub(crate) verify: Vec<OwnerToken>,
    /// The key needs pushes from now on.
    pub(crate) subscribe: bool,
    /// The wakers of waiters that were handed a lease or refused.
    pub(crate) wake: Vec<Waker>,
    pub(crate) lease_event: Option<LeaseEvent>,
    /// How long the oldest waiter has waited, if it was passed over.
    pub(crate) passed_over: Option<Duration>,
    /// The first failure of an outage that a caller waits out.
    pub(crate) outage: Option<Box<BackendError>>,
}

impl Effects {
    /// Whether the event leaves a request to handle or a waiter to wake. Most events of an
    /// uncontended lock do not.
    pub(crate) fn has_work(&self) -> bool {
        self.acquire.is_some()
            || self.release.is_some()
            || !self.freed_permits.is_empty()
            || !self.wake.is_empty()
    }
}

/// An event that `LockStats` counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseEvent {
    /// The lease was handed from one section to the next.
    HandedOver,
    /// The lease is retained after a section.
    Retained,
    /// A caller reuses a retained lease.
    Reused,
    /// Another manager demanded a lease while it was retained.
    Demanded,
}

impl LeaseEvent {
    pub(crate) const COUNT: usize = Self::Demanded as usize + 1;
}
