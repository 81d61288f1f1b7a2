//! The rules for the end of a section: what becomes of its lock, and what its caller gets.
//!
//! They depend only on the section's [`Stage`] and its options, never on what its body has called.
//!
//! Dropping a future does not recall a write that it has sent. If the lock were released at once,
//! the next holder could read before that write arrives, and one of the two updates would be lost.
//! So a body that is cut off has a *lock delay*, as in Chubby and Consul.

use std::time::Duration;

use super::{
    kind::Lane,
    options::{OnDrop, OnLost, Role, Settings},
};
use crate::util::clock::Instant;

/// A longer delay covers slower writes, and pauses the key for longer. The manual promises this time.
const LOCK_DELAY: Duration = Duration::from_secs(1);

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
    /// A shutdown has cut the body off at this time.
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
    /// The time at which `max_hold` or `renew = false` ends the lease.
    pub(crate) limit: Instant,
    pub(crate) now: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) lock: Disposal,
    /// A loss that is known when the call returns replaces the body's value.
    pub(crate) reports_loss: bool,
}

/// Decides how a section ends.
pub(crate) fn decide(stage: Stage, settings: &Settings, times: Times) -> Verdict {
    let cut_off = match stage {
        Stage::Dropped(time) | Stage::Cancelled(time) => Some(time),
        _ => times.inner_cut_off,
    };
    let delay_end = cut_off
        .filter(|_| has_lock_delay(settings))
        .map_or(times.now, |time| times.limit.min(time + LOCK_DELAY));

    // Like a crash, a shutdown must not make every process skip a job that has not finished.
    let has_run = matches!(stage, Stage::Completed | Stage::Dropped(_));
    let hold_end = times.acquired + settings.hold_at_least;

    let lock = match stage {
        Stage::Ticket(until) => Disposal::Ticket(until),
        _ if has_run && times.now < hold_end => Disposal::Keep(hold_end.max(delay_end)),
        _ if times.now < delay_end => Disposal::Delay(delay_end),
        _ => Disposal::Release,
    };

    // A leader's term ends with every loss, and a flight's waiters have its value already.
    let has_value_to_replace = !matches!(settings.role, Role::Term | Role::Flight { .. });
    Verdict { lock, reports_loss: has_value_to_replace && settings.on_lost == OnLost::Cancel }
}

/// A reader writes nothing, and permits never keep two writers apart. A flight's waiters are outside
/// the key's queue, so they would be served just as they give up, and one delay would follow another.
pub(crate) fn has_lock_delay(settings: &Settings) -> bool {
    settings.lane == Lane::Exclusive
        && !matches!(settings.role, Role::Flight { .. })
        && settings.on_drop != Some(OnDrop::Cancel)
}

#[cfg(test)]
mod tests;
