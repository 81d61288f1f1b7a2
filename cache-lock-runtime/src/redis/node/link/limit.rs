//! The limit on the locks in flight over one connection.
//!
//! A server executes requests one at a time. Beyond the few that keep it busy, each further request only waits there, where
//! it delays renewals, uses up its timeout and cannot be withdrawn. A distant server needs more requests to stay busy. So
//! once in each round trip, the limit doubles if requests hardly waited, and halves if they waited long.

use std::time::Duration;

use crate::util::clock::Instant;

const FIRST: usize = 256;
const LOWEST: usize = 32;
const HIGHEST: usize = 1 << 16;

/// A wait at the server that is acceptable, unless the round trip itself is longer.
const ACCEPTABLE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Limit {
    locks: usize,
    shortest_trip: Duration,
    /// Only a request that was sent after the last change shows its effect.
    changed_at: Instant,
    was_reached: bool,
}

impl Limit {
    pub(super) fn new() -> Self {
        let changed_at = Instant::from_nanos(0);
        Self { locks: FIRST, shortest_trip: Duration::MAX, changed_at, was_reached: false }
    }

    pub(super) fn allows(&self, load: usize) -> bool {
        load < self.locks
    }

    pub(super) fn note_load(&mut self, load: usize) {
        self.was_reached |= !self.allows(load);
    }

    pub(super) fn note_reply(&mut self, sent_at: Instant, now: Instant) {
        let trip = now - sent_at;
        self.shortest_trip = self.shortest_trip.min(trip);
        let (waited, acceptable) = (trip - self.shortest_trip, self.shortest_trip.max(ACCEPTABLE));
        if waited > acceptable * 2 {
            self.note_overdue(sent_at, now);
        } else if self.was_reached && waited < acceptable / 2 {
            self.change(self.locks * 2, sent_at, now);
        }
    }

    pub(super) fn note_overdue(&mut self, sent_at: Instant, now: Instant) {
        self.change(self.locks / 2, sent_at, now);
    }

    fn change(&mut self, locks: usize, sent_at: Instant, now: Instant) {
        if sent_at >= self.changed_at {
            (self.locks, self.changed_at) = (locks.clamp(LOWEST, HIGHEST), now);
            self.was_reached = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Sends 200,000 requests to a simulated server. Returns the share of the time that the server was busy, and the longest
    /// wait at the server in the second half.
    fn simulate(trip: Duration, work: Duration) -> (f64, Duration) {
        const REQUESTS: u32 = 200_000;
        let (mut limit, mut in_flight) = (Limit::new(), VecDeque::new());
        let start = Instant::from_nanos(1);
        let (mut now, mut last_reply, mut sent, mut longest) = (start, start, 0, Duration::ZERO);
        loop {
            while sent < REQUESTS && limit.allows(in_flight.len()) {
                last_reply = last_reply.max(now + trip) + work;
                in_flight.push_back((now, last_reply));
                limit.note_load(in_flight.len());
                sent += 1;
            }
            let Some((sent_at, replied_at)) = in_flight.pop_front() else { break };
            now = replied_at;
            limit.note_reply(sent_at, now);
            if sent > REQUESTS / 2 {
                longest = longest.max(now - sent_at - trip);
            }
        }
        ((work * REQUESTS).div_duration_f64(now - start), longest)
    }

    #[test]
    fn distant_server_stays_busy() {
        let (busy, _) = simulate(Duration::from_millis(100), Duration::from_micros(20));
        assert!(busy > 0.85, "{busy}");
    }

    #[test]
    fn requests_do_not_pile_up_at_a_slow_server() {
        let (busy, longest) = simulate(Duration::from_micros(200), Duration::from_micros(500));
        assert!(busy > 0.99, "{busy}");
        assert!(longest <= ACCEPTABLE * 2, "{longest:?}");
    }

    #[test]
    fn limit_does_not_grow_while_it_is_not_reached() {
        let mut limit = Limit::new();
        for millisecond in 1..100 {
            let sent_at = Instant::from_nanos(millisecond * 1_000_000);
            limit.note_load(1);
            limit.note_reply(sent_at, sent_at + Duration::from_micros(100));
        }
        assert!(!limit.allows(FIRST));
    }
}
