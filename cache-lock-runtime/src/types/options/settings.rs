//! The options of one call, once the defaults have been filled in.

use std::{num::NonZeroU16, time::Duration};

use super::{OnDrop, OnLost};
use crate::types::kind::Lane;

/// A manager's values for the options that a lock leaves unset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Defaults {
    pub(crate) timeout: Duration,
    pub(crate) expire: Duration,
    pub(crate) background_release: bool,
    pub(crate) retain: Duration,
}

/// Options that are complete and checked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) timeout: Duration,
    pub(crate) expire: Duration,
    pub(crate) renew: bool,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) on_lost: OnLost,
    pub(crate) background_release: bool,
    /// How long the lease is retained after the section; zero if it is not.
    pub(crate) retain: Duration,
    /// How long the lock is taken, from the acquisition on; zero if it is free after the section.
    pub(crate) hold_at_least: Duration,
    /// The caller needs a fencing token.
    pub(crate) fenced: bool,
    pub(crate) lane: Lane,
    /// The number of permits, or 0 in another lane.
    pub(crate) permits: u16,
    pub(crate) reentrant: bool,
    pub(crate) fair: bool,
    pub(crate) max_waiters: Option<NonZeroU16>,
    /// The lock is one of a set.
    pub(crate) is_in_set: bool,
    /// The caller runs in a body of the same manager, so a drain admits it.
    pub(crate) is_enclosed: bool,
    /// The metrics count this wait and its refusal. The leader of a fleet group leaves that to its
    /// calls.
    pub(crate) is_counted: bool,
    pub(crate) role: Role,
    pub(crate) on_drop: Option<OnDrop>,
}

/// What runs under a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The caller's own code, which holds a plain guard.
    Guard,
    /// A body under the attribute or `run`.
    Body,
    /// The body of a plain `fn` or a blocking `run`.
    BlockingBody,
    /// A leader's term, which is meant to last.
    Term,
    /// The body of `combine`, for several calls.
    Group,
    /// The computation of a single flight.
    Flight { is_repeatable: bool },
}

impl Role {
    /// Whether the guard ends with the caller's own body. Such a call may be reentrant.
    pub(crate) fn is_body(self) -> bool {
        matches!(self, Self::Body | Self::BlockingBody | Self::Term)
    }
}

impl Settings {
    /// Whether no loss, `max_hold` or shutdown cancels the body.
    pub(crate) fn runs_to_end(&self) -> bool {
        self.on_lost == OnLost::Finish || self.role == Role::BlockingBody
    }

    /// The age up to which a single try is repeated if it was polled too late for its lock.
    pub(crate) fn late_tries(&self) -> Duration {
        match (self.timeout, self.hold_at_least) {
            (Duration::ZERO, Duration::ZERO) => self.expire,
            // After this time, another process may have done the work and freed the lock again.
            (Duration::ZERO, hold_at_least) => self.expire.min(hold_at_least),
            _ => Duration::ZERO,
        }
    }

    /// How long the news that a lock is taken stays recent enough to report contention: a tenth of
    /// the timeout, from 10 to 100 ms. With more, a caller may be refused a lock that has long been
    /// free. With less, more timeouts cost a last request.
    pub(crate) fn slack(&self) -> Duration {
        (self.timeout / 10).clamp(Duration::from_millis(10), Duration::from_millis(100))
    }
}

#[cfg(test)]
impl Settings {
    /// The settings of a fenced caller. The limits are not checked.
    pub(crate) fn of(timeout: Duration, expire: Duration) -> Self {
        let defaults = super::LockOptions::new()
            .resolve(&super::tests::DEFAULTS, true)
            .expect("they are valid");
        Self { timeout, expire, retain: Duration::ZERO, ..defaults }
    }
}
