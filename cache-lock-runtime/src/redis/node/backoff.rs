//! The pauses between attempts.

use std::time::Duration;

use fastrand::Rng;

use crate::{
    types::{
        error::{BackendError, BackendErrorKind},
        owner::TokenSource,
    },
    util::clock::Instant,
};

/// Pauses that double up to a bound.
#[derive(Clone, Copy)]
pub(super) struct Doubling {
    next: Duration,
    longest: Duration,
}

impl Doubling {
    pub(super) const fn new(first: Duration, longest: Duration) -> Self {
        Self { next: first, longest }
    }

    pub(super) fn next(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.longest);
        pause
    }
}

/// The upper bound of the first pause between connection attempts. A longer one delays callers
/// after a brief fault. With a shorter one, many managers reconnect at the same moment.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// The upper bound of any pause. With a longer one, a server that has recovered is found later. A
/// shorter one puts more load on a server that is struggling.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// The bound while nothing accepts connections. With a longer one, holders learn of their loss
/// later after a restart, and callers resume later, as the cost row `lone-fenced` shows for an
/// outage. A shorter one means more attempts, though none that loads a server.
const LONGEST_PAUSE_IF_UNREACHABLE: Duration = Duration::from_millis(50);

/// After this time without a failure, the pauses start short again. If it were below
/// `LONGEST_PAUSE`, they would restart during an outage. If it is longer, a new fault inherits the
/// long pauses of the last one.
const RESET_AFTER: Duration = Duration::from_secs(2);

/// Exponential backoff with full jitter (M. Brooker, *Exponential Backoff And Jitter*, 2015).
pub(super) struct ReconnectBackoff {
    bounds: Doubling,
    failed_at: Instant,
    not_before: Instant,
    random: Rng,
}

impl ReconnectBackoff {
    pub(super) fn new() -> Self {
        let start = Instant::from_nanos(0);
        let random = Rng::with_seed(TokenSource::number());
        Self {
            bounds: Doubling::new(FIRST_PAUSE, LONGEST_PAUSE),
            failed_at: start,
            not_before: start,
            random,
        }
    }

    /// How long the next attempt has to wait.
    fn pause(&self, now: Instant) -> Duration {
        self.not_before - now
    }

    /// Waits until the next attempt may begin.
    pub(super) async fn wait(&self) {
        let pause = self.pause(Instant::now());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    pub(super) fn note_failure(&mut self, now: Instant, error: &BackendError) {
        let is_unreachable = error.kind() == BackendErrorKind::Unreachable;
        self.note(now, if is_unreachable { LONGEST_PAUSE_IF_UNREACHABLE } else { LONGEST_PAUSE });
    }

    /// The server accepted the connection, but is a replica or closed it before its first reply.
    pub(super) fn note_useless_server(&mut self, now: Instant) {
        self.note(now, LONGEST_PAUSE);
    }

    fn note(&mut self, now: Instant, longest: Duration) {
        if self.failed_at + RESET_AFTER <= now {
            self.bounds = Doubling::new(FIRST_PAUSE, LONGEST_PAUSE);
        }

        let bound = self.bounds.next().min(longest);
        let pause = bound.mul_f64(self.random.f64());
        self.failed_at = now;
        self.not_before = now + pause;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The longest of many pauses after this many failures in a row.
    fn longest_pause(failures: u32, kind: BackendErrorKind, gap: Duration) -> Duration {
        let error = BackendError::new(kind, "");
        let pause = |_| {
            let mut backoff = ReconnectBackoff::new();
            let mut now = Instant::now();
            for _ in 0..failures {
                now = now + gap;
                backoff.note_failure(now, &error);
            }
            backoff.pause(now)
        };

        (0..200).map(pause).max().unwrap_or_default()
    }

    #[test]
    fn pauses_double_up_to_a_bound() {
        let longest = |failures| longest_pause(failures, BackendErrorKind::Timeout, FIRST_PAUSE);
        assert_eq!(longest(0), Duration::ZERO);
        for (failures, bound) in
            [(1, FIRST_PAUSE), (2, FIRST_PAUSE * 2), (3, FIRST_PAUSE * 4), (99, LONGEST_PAUSE)]
        {
            assert!((bound / 2..=bound).contains(&longest(failures)), "{failures}");
        }
    }

    #[test]
    fn closed_port_is_tried_more_often() {
        assert!(
            longest_pause(99, BackendErrorKind::Unreachable, FIRST_PAUSE)
                <= LONGEST_PAUSE_IF_UNREACHABLE
        );
    }

    #[test]
    fn old_failures_are_forgotten() {
        assert!(longest_pause(99, BackendErrorKind::Timeout, RESET_AFTER) <= FIRST_PAUSE);
    }
}
