//! The kinds of request that a link carries.

use std::{sync::Arc, time::Duration};

use redis::Value;
use smallvec::SmallVec;

use super::Link;
use crate::{
    protocol::messages::RequestKind,
    redis::{node::failure::Failure, wire::call::Call},
    store::{Acquisition, Progress, Release},
    types::lease::attempt,
    util::{clock::Instant, mutex::Mutex, slot::Slot},
};

/// Most requests name one lock, which needs no allocation.
pub(super) type Acquisitions = SmallVec<Arc<dyn Acquisition>, 1>;
pub(super) type Releases = SmallVec<Arc<dyn Release>, 1>;

/// One command or script. It has at least one acquisition or release.
pub(super) enum Request {
    Acquire(Acquisitions, AcquireForm),
    Release(Releases, ReleaseForm),
    /// Any other command. A future awaits its reply.
    Call(Arc<PendingCall>),
}

/// In the order of sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Renewals and take-backs. They ignore the limit on requests in flight.
    Urgent,
    /// Releases, passes and claims, for which other callers wait. A retry from the waiting list may
    /// turn out to be a claim.
    Release,
    Acquisition,
    /// The values of single flights. They wait while many bytes are in flight.
    Bulk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcquireForm {
    Single,
    /// The locks of one caller. The script stops at the first that is taken.
    Set,
    /// The requests of several callers. Each gets its own result.
    Batch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReleaseForm {
    /// One lock, which may also be yielded or kept.
    Single,
    /// Deletes the records that are the owner's and unmarked, and leaves the others alone.
    Short,
    /// Also grants a lock to its next waiter.
    Full,
}

/// How a request came to a node of a cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Detour {
    pub(super) hops: u8,
    /// It follows an `ASK`.
    pub(super) is_asking: bool,
    /// Its slot is migrating.
    pub(super) is_migrating: bool,
    /// It has waited for a new slot map, or has no time left for that.
    pub(super) has_waited: bool,
}

impl Detour {
    /// The most redirects that a request follows. With more, it circles for longer between nodes
    /// that disagree. With fewer, it fails while a slot is moving.
    pub(super) const MAX_REDIRECTS: u8 = 5;
}

pub(super) struct PendingCall {
    pub(super) call: Call,
    pub(super) priority: Priority,
    pub(super) timeout: Duration,
    /// The manager's thread has submitted it.
    pub(super) is_of_driver: bool,
    pub(super) progress: Progress,
    /// Receives [`Failure::Overdue`] first if the reply is late, and then the reply.
    pub(super) exchange: Slot<Exchange>,
    /// The node that the call went to after an `ASK`.
    pub(super) ask_target: Mutex<Option<Arc<Link>>>,
}

/// The outcome of a request.
#[derive(Clone)]
pub(crate) struct Exchange {
    pub(crate) reply: Result<Value, Failure>,
    pub(crate) sent_at: Instant,
    /// The number of the connection, which is unique in the process, or 0 if the request was not
    /// sent.
    pub(super) connection: u64,
}

impl Request {
    pub(super) fn priority(&self) -> Priority {
        match self {
            Self::Acquire(all, _) => match all[0].request().kind {
                RequestKind::Pass(_) | RequestKind::Again | RequestKind::Claim => Priority::Release,
                RequestKind::Plain | RequestKind::New | RequestKind::Demanded => {
                    Priority::Acquisition
                }
            },
            Self::Release(..) => Priority::Release,
            Self::Call(call) => call.priority,
        }
    }

    /// Whether it may be sent again after it was reported as overdue. An acquisition's take-back
    /// may have been executed by then.
    pub(super) fn may_be_repeated_late(&self) -> bool {
        // An adoption is a call.
        !self.is_acquisition() && self.priority() != Priority::Acquisition
    }

    /// Whether it is an urgent request of the manager itself, such as a renewal.
    pub(super) fn is_upkeep(&self) -> bool {
        matches!(self, Self::Call(call) if call.is_of_driver && call.priority == Priority::Urgent)
    }

    pub(super) fn is_acquisition(&self) -> bool {
        matches!(self, Self::Acquire(..))
    }

    /// The key that decides which node of a cluster gets it.
    pub(super) fn routing_key(&self) -> Option<&str> {
        match self {
            Self::Acquire(all, _) => Some(all[0].request().key.as_str()),
            Self::Release(all, _) => Some(all[0].key().as_str()),
            Self::Call(pending) => pending.call.routing_key(),
        }
    }

    /// Undoes [`begin`](Self::begin) for a request that the server has refused.
    pub(super) fn requeue(&self) {
        match self {
            Self::Acquire(all, _) => {
                for one in all {
                    one.progress().requeue();
                }
            }
            Self::Release(..) => {}
            Self::Call(call) => call.progress.requeue(),
        }
    }

    /// The number of locks, as a measure of the server's work.
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Acquire(all, _) => all.len(),
            Self::Release(all, _) => all.len(),
            Self::Call(pending) => pending.call.weight,
        }
    }

    /// How long the request waits for its reply. `longest` is the manager's attempt timeout.
    pub(super) fn timeout(&self, longest: Duration) -> Duration {
        match self {
            Self::Acquire(all, _) => attempt(longest, all[0].request().expire),
            Self::Release(..) => longest,
            Self::Call(call) => call.timeout,
        }
    }

    /// Marks the request as sent, and returns the part of it that was not withdrawn.
    pub(super) fn begin(mut self, now: Instant) -> Option<Self> {
        let is_wanted = match &mut self {
            Self::Acquire(all, _) => {
                all.retain(|one| one.progress().begin(now));
                !all.is_empty()
            }
            Self::Release(..) => true,
            Self::Call(call) => call.progress.begin(now),
        };

        is_wanted.then_some(self)
    }
}
