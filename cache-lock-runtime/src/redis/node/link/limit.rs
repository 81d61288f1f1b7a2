//! The limit on the locks in flight over one connection.
//!
//! A server executes requests one at a time. Beyond the few that keep it busy, each further request
//! only waits there, where it delays renewals, uses up its timeout and cannot be withdrawn. A
//! distant server needs more requests to stay busy. So once in each round trip, the limit doubles
//! if requests hardly waited, and halves if they waited long.
//!
//! The wait is a request's time beyond the round trip. The round trip can rise, so each request
//! that finds the connection empty measures it again. If requests seem to wait long even at the
//! lowest limit, the connection is emptied for that.
//!
//! A set counts as many locks as it has. Renewals and take-backs ignore the limit, so that a full
//! connection cannot make a holder lose its lease.

use std::time::Duration;

use crate::util::clock::Instant;

/// The limit of a new connection. It is meant to cover the callers of most programs, without
/// letting the first burst pile up at a slow server.
const FIRST: usize = 256;

/// With a higher minimum, renewals wait longer at a slow server. With a lower one, batches get
/// small and the limit takes longer to recover.
const LOWEST: usize = 32;

/// A higher maximum puts more requests beyond withdrawal, and a lower one leaves a distant server
/// idle.
const HIGHEST: usize = 1 << 16;

/// A wait at the server that is acceptable, unless the round trip itself is longer. The limit
/// halves at twice this time, which has to stay below the 50 ms attempt of the shortest lease. With
/// a shorter time, jitter would lower the limit.
const ACCEPTABLE: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(super) struct Limit {
    locks: usize,
    shortest_trip: Duration,
    /// Only a request that was sent after the last change shows its effect.
    changed_at: Instant,
    was_reached: bool,
    /// Nothing is sent until the connection is empty.
    is_emptying: bool,
}

impl Limit {
    pub(super) fn new() -> Self {
        let changed_at = Instant::from_nanos(0);
        Self {
            locks: FIRST,
            shortest_trip: Duration::MAX,
            changed_at,
            was_reached: false,
            is_emptying: false,
        }
    }

    pub(super) fn allows(&self, load: usize) -> bool {
        let limit = if self.is_emptying { 1 } else { self.locks };
        load < limit
    }

    pub(super) fn get(&self) -> usize {
        self.locks
    }

    /// Replaces the loads of the requests that were sent, for the next reply.
    pub(super) fn set_load(&mut self, load: usize) {
        self.was_reached = load >= self.locks;
    }

    /// `was_first`: no other request is in flight.
    pub(super) fn note_sent(&mut self, load: usize, was_first: bool) {
        self.is_emptying &= !was_first;
        self.was_reached |= load >= self.locks;
    }

    /// `is_sample`: the request waited behind no other.
    pub(super) fn note_reply(&mut self, sent_at: Instant, now: Instant, is_sample: bool) {
        let trip = now - sent_at;
        self.shortest_trip = if is_sample { trip } else { self.shortest_trip.min(trip) };

        let waited = trip - self.shortest_trip;
        let acceptable = self.shortest_trip.max(ACCEPTABLE);
        let is_long = waited > acceptable * 2;

        if sent_at >= self.changed_at {
            // Renewals ignore the limit, and may keep the connection from ever being empty. Their
            // replies end the wait for that.
            self.is_emptying = is_long && self.locks == LOWEST && !self.is_emptying;
        }

        if is_long {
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
            self.locks = locks.clamp(LOWEST, HIGHEST);
            self.changed_at = now;
            self.was_reached = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Sends 200,000 requests to a simulated server. The first 1,000 have a round trip of
    /// `first_trip`. Returns the share of the time that the server was busy, and the longest wait
    /// at the server in the second half.
    fn simulate_change(first_trip: Duration, trip: Duration, work: Duration) -> (f64, Duration) {
        const REQUESTS: u32 = 200_000;

        let mut limit = Limit::new();
        let mut in_flight = VecDeque::new();
        let start = Instant::from_nanos(1);
        let mut now = start;
        let mut last_reply = start;
        let mut sent = 0;
        let mut longest = Duration::ZERO;

        loop {
            while sent < REQUESTS && limit.allows(in_flight.len()) {
                let current_trip = if sent < 1000 { first_trip } else { trip };
                last_reply = last_reply.max(now + current_trip) + work;

                let was_first = in_flight.is_empty();
                in_flight.push_back((now, last_reply, was_first));
                limit.note_sent(in_flight.len(), was_first);
                sent += 1;
            }

            let Some((sent_at, replied_at, was_first)) = in_flight.pop_front() else { break };
            now = replied_at;
            limit.note_reply(sent_at, now, was_first);
            if sent > REQUESTS / 2 {
                longest = longest.max(now - sent_at - trip);
            }
        }

        ((work * REQUESTS).div_duration_f64(now - start), longest)
    }

    fn simulate(trip: Duration, work: Duration) -> (f64, Duration) {
        simulate_change(trip, trip, work)
    }

    #[test]
    fn server_stays_busy_after_the_round_trip_rises() {
        let near = Duration::from_micros(200);
        let far = Duration::from_millis(60);
        let (busy, _) = simulate_change(near, far, Duration::from_micros(20));
        assert!(busy > 0.75, "{busy}");
    }

    #[test]
    fn idle_connection_keeps_its_limit_after_the_round_trip_rises() {
        let mut limit = Limit::new();
        for (second, trip) in (1..).zip([1, 60, 60, 60]) {
            let sent_at = Instant::from_nanos(second * 1_000_000_000);
            limit.note_sent(1, true);
            limit.note_reply(sent_at, sent_at + Duration::from_millis(trip), true);
        }

        assert!(limit.allows(FIRST - 1));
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
            limit.note_sent(1, true);
            limit.note_reply(sent_at, sent_at + Duration::from_micros(100), true);
        }

        assert!(!limit.allows(FIRST));
    }
}
