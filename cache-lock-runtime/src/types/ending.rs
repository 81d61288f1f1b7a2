//! The rules for what becomes of a lock at the end of its section.
//!
//! They depend only on the section's [`Stage`] and its [policy](super::policy), never on what its body
//! has called.
//!
//! Dropping a future does not recall a write that it has sent. If the lock were released at once,
//! the next holder could read before that write arrives, and one of the two updates would be lost.
//! So a body that is cut off has a *lock delay*, as in Chubby and Consul.

use super::{options::Settings, policy::LOCK_DELAY};
use crate::util::clock::Instant;

/// How far a section has come.
///
/// ```text
/// Unstarted --> Running --> Completed, Dropped or Cancelled --> Ended or Keeping
///     '-- a plain guard --> Completed, and perhaps Ticket -------^
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No work has run under the lock.
    #[default]
    Unstarted,
    /// The body has been polled, and has not ended.
    Running,
    /// The body has returned or panicked, or the caller has a plain guard.
    Completed,
    /// The body was cut off at this time, because its call was dropped or a lease was lost.
    Dropped(Instant),
    /// A shutdown or `max_hold` has cut the body off at this time.
    Cancelled(Instant),
    /// Another process may adopt the lock until this time.
    Ticket(Instant),
    /// The lease has ended, and the server has yet to confirm `hold_at_least`.
    Keeping,
    Ended,
}

/// What becomes of the lock, provided that its lease is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposal {
    Release,
    /// The server keeps the lock until this time, for the lock delay.
    Delay(Instant),
    /// The same for a ticket, whose adopter usually releases the lock before then.
    Ticket(Instant),
    /// The same for `hold_at_least`. If that request fails, a job may run twice, so the caller and a
    /// drain wait for its retries.
    Keep(Instant),
}

impl Disposal {
    pub(crate) fn kept_until(self) -> Option<Instant> {
        match self {
            Self::Release => None,
            Self::Delay(until) | Self::Ticket(until) | Self::Keep(until) => Some(until),
        }
    }
}

/// The times of a section that ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) acquired: Instant,
    /// When a reentrant body with a lock delay was last cut off.
    pub(crate) inner_cut_off: Option<Instant>,
    /// The time at which `renew = false` ends the lease.
    pub(crate) limit: Instant,
    pub(crate) now: Instant,
}

/// Decides how a section ends.
pub(crate) fn decide(stage: Stage, settings: &Settings, times: Times) -> Disposal {
    let cut_off = match stage {
        Stage::Dropped(time) | Stage::Cancelled(time) => Some(time),
        _ => times.inner_cut_off,
    };
    let delay_end = cut_off
        .filter(|_| settings.policy().delays)
        .map_or(times.now, |time| times.limit.min(time + LOCK_DELAY));

    // Like a crash, a cancellation must not make every process skip a job that has not finished.
    let has_run = matches!(stage, Stage::Completed | Stage::Dropped(_));
    let hold_end = times.acquired + settings.hold_at_least;

    match stage {
        Stage::Ticket(until) => Disposal::Ticket(until),
        _ if has_run && times.now < hold_end => Disposal::Keep(hold_end.max(delay_end)),
        _ if times.now < delay_end => Disposal::Delay(delay_end),
        _ => Disposal::Release,
    }
}

#[cfg(test)]
mod tests;
