//! The metrics and their names. Handles are created once, so that a lock needs no lookup in the
//! recorder.
//!
//! A recorder is user code. If it panics, only that measurement is lost.

use std::time::Duration;

use ::metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};

use super::prefixes::{Prefix, Prefixes};
use crate::{
    protocol::effects::LeaseEvent,
    types::{error::LostReason, key::LockKey, kind::LockKind},
    util::{catch_panic::catch_panic, escaped::Escaped},
};

/// The metrics of a manager's locks, by the prefixes of their keys.
#[derive(Debug)]
pub(crate) struct LockMetrics {
    prefixes: Prefixes<Option<PrefixMetrics>>,
}

/// The metrics of one prefix. All are registered with the first lock, so that the first loss shows
/// as an increase.
#[derive(Debug)]
struct PrefixMetrics {
    acquired: Counter,
    contended: Counter,
    skipped: Counter,
    failed: Counter,
    failed_requests: Counter,
    waited: Histogram,
    held: Histogram,
    waiters: Gauge,
    holders: Gauge,
    oldest_hold: Gauge,
    readers: Gauge,
    permits: Gauge,
    lost: [Counter; 4],
    renewed: Counter,
    not_renewed: Counter,
    groups: Counter,
    group_items: Counter,
    failed_groups: Counter,
    lease_events: [Counter; LeaseEvent::COUNT],
}

impl LockMetrics {
    /// `declared` are the prefixes of `options_for`.
    pub(crate) fn new<'a>(declared: impl Iterator<Item = &'a str>) -> Self {
        catch_panic(describe);
        Self { prefixes: Prefixes::new(declared) }
    }

    pub(crate) fn prefix(&self, key: &LockKey) -> Prefix {
        self.prefixes.place(key, PrefixMetrics::new)
    }

    pub(crate) fn waiter(&self, prefix: Prefix) -> Counted {
        Counted::new(self.of(prefix).map(|metrics| &metrics.waiters))
    }

    pub(crate) fn share(&self, prefix: Prefix, kind: LockKind) -> Counted {
        let is_read = kind == LockKind::Read;
        Counted::new(self.of(prefix).map(|of| if is_read { &of.readers } else { &of.permits }))
    }

    pub(crate) fn acquired(&self, prefix: Prefix, waited: Duration) {
        self.record(prefix, |metrics| {
            metrics.acquired.increment(1);
            metrics.waited.record(waited);
        });
    }

    /// A caller that does not wait counts as skipped: it expects to find the lock taken, like a job
    /// that runs elsewhere.
    pub(crate) fn contended(&self, prefix: Prefix, timeout: Duration) {
        self.record(prefix, |metrics| {
            let counter = if timeout.is_zero() { &metrics.skipped } else { &metrics.contended };
            counter.increment(1);
        });
    }

    pub(crate) fn failed(&self, prefix: Prefix) {
        self.record(prefix, |metrics| metrics.failed.increment(1));
    }

    pub(crate) fn failed_request(&self, prefix: Prefix) {
        self.record(prefix, |metrics| metrics.failed_requests.increment(1));
    }

    /// Changes the number of held locks, to which all managers add, and sets the age of the oldest
    /// if it is given.
    pub(crate) fn holders(&self, prefix: Prefix, change: f64, oldest: Option<Duration>) {
        self.record(prefix, |metrics| {
            metrics.holders.increment(change);
            if let Some(oldest) = oldest {
                metrics.oldest_hold.set(oldest);
            }
        });
    }

    pub(crate) fn held(&self, prefix: Prefix, held: Duration) {
        self.record(prefix, |metrics| metrics.held.record(held));
    }

    pub(crate) fn lost(&self, prefix: Prefix, reason: LostReason) {
        self.record(prefix, |metrics| metrics.lost[reason as usize].increment(1));
    }

    pub(crate) fn renewed(&self, prefix: Prefix, renewed: bool) {
        self.record(prefix, |metrics| {
            let counter = if renewed { &metrics.renewed } else { &metrics.not_renewed };
            counter.increment(1);
        });
    }

    pub(crate) fn group(&self, prefix: Prefix, items: u64) {
        self.record(prefix, |metrics| {
            metrics.groups.increment(1);
            metrics.group_items.increment(items);
        });
    }

    pub(crate) fn failed_group(&self, prefix: Prefix) {
        self.record(prefix, |metrics| metrics.failed_groups.increment(1));
    }

    pub(crate) fn lease_event(&self, prefix: Prefix, event: LeaseEvent) {
        self.record(prefix, |metrics| metrics.lease_events[event as usize].increment(1));
    }

    fn of(&self, prefix: Prefix) -> Option<&PrefixMetrics> {
        self.prefixes.get(prefix)?.as_ref()
    }

    fn record(&self, prefix: Prefix, record: impl FnOnce(&PrefixMetrics)) {
        if let Some(metrics) = self.of(prefix) {
            catch_panic(|| record(metrics));
        }
    }
}

impl PrefixMetrics {
    /// `None` if the recorder panics.
    fn new(prefix: &str) -> Option<Self> {
        let mut metrics = None;
        catch_panic(|| metrics = Some(Self::register(prefix)));
        metrics
    }

    fn register(prefix: &str) -> Self {
        let prefix = || Escaped(prefix).to_string();
        let acquisitions = |outcome: &'static str| counter!("cache_lock_acquisitions_total", "prefix" => prefix(), "outcome" => outcome);
        let renewals = |outcome: &'static str| counter!("cache_lock_renewals_total", "prefix" => prefix(), "outcome" => outcome);

        // In the order of `LostReason`. Its other variants end no lease.
        let lost = ["expired", "gone", "max_hold", "shut_down"].map(
            |reason| counter!("cache_lock_lost_total", "prefix" => prefix(), "reason" => reason),
        );

        Self {
            acquired: acquisitions("acquired"),
            contended: acquisitions("contended"),
            skipped: acquisitions("skipped"),
            failed: acquisitions("failed"),
            failed_requests: counter!("cache_lock_failed_requests_total", "prefix" => prefix()),
            holders: gauge!("cache_lock_held", "prefix" => prefix()),
            oldest_hold: gauge!("cache_lock_oldest_hold_seconds", "prefix" => prefix()),
            waited: histogram!("cache_lock_wait_seconds", "prefix" => prefix()),
            held: histogram!("cache_lock_hold_seconds", "prefix" => prefix()),
            groups: counter!("cache_lock_groups_total", "prefix" => prefix()),
            group_items: counter!("cache_lock_group_items_total", "prefix" => prefix()),
            failed_groups: counter!("cache_lock_failed_groups_total", "prefix" => prefix()),
            waiters: gauge!("cache_lock_waiters", "prefix" => prefix()),
            readers: gauge!("cache_lock_shares", "prefix" => prefix(), "kind" => "read"),
            permits: gauge!("cache_lock_shares", "prefix" => prefix(), "kind" => "permit"),
            lost,
            renewed: renewals("renewed"),
            not_renewed: renewals("failed"),
            // In the order of `LeaseEvent`.
            lease_events: [
                counter!("cache_lock_handed_over_total", "prefix" => prefix()),
                counter!("cache_lock_retained_total", "prefix" => prefix()),
                counter!("cache_lock_reused_total", "prefix" => prefix()),
                counter!("cache_lock_demanded_total", "prefix" => prefix()),
            ],
        }
    }
}

/// The metrics of a manager's connections to its server.
#[cfg(feature = "redis")]
#[derive(Clone)]
pub(crate) struct ConnectionMetrics {
    connections: Gauge,
    in_flight: Gauge,
    in_backlog: Gauge,
}

#[cfg(feature = "redis")]
impl ConnectionMetrics {
    pub(crate) fn new() -> Self {
        let mut metrics = Self {
            connections: Gauge::noop(),
            in_flight: Gauge::noop(),
            in_backlog: Gauge::noop(),
        };

        catch_panic(|| {
            metrics = Self {
                connections: gauge!("cache_lock_connections"),
                in_flight: gauge!("cache_lock_requests_in_flight"),
                in_backlog: gauge!("cache_lock_requests_in_backlog"),
            };
        });

        metrics
    }

    pub(crate) fn connection(&self) -> Counted {
        Counted::new(Some(&self.connections))
    }

    pub(crate) fn requests_in_flight(&self, requests: u32) -> Counted {
        Counted::by(Some(&self.in_flight), requests)
    }

    pub(crate) fn request_in_backlog(&self) -> Counted {
        Counted::new(Some(&self.in_backlog))
    }
}

/// Adds to a gauge until it is dropped, so the gauge stays correct after an error, a cancellation
/// or a shutdown.
pub(crate) struct Counted(Option<Gauge>, u32);

impl Counted {
    fn new(gauge: Option<&Gauge>) -> Self {
        Self::by(gauge, 1)
    }

    fn by(gauge: Option<&Gauge>, amount: u32) -> Self {
        let mut counted = Self(None, amount);
        catch_panic(|| {
            counted.0 = gauge.cloned();
            if let Some(gauge) = gauge {
                gauge.increment(amount);
            }
        });
        counted
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if let Some(gauge) = self.0.take() {
            catch_panic(|| gauge.decrement(self.1));
        }
    }
}

fn describe() {
    describe_counter!(
        "cache_lock_acquisitions_total",
        "Acquisitions by outcome: acquired, contended (the lock was held until the timeout), skipped (the lock was held, and the caller did not wait), failed (server failure)"
    );
    describe_counter!(
        "cache_lock_failed_requests_total",
        "Requests for a lock that failed, whether or not the caller keeps waiting"
    );
    describe_gauge!("cache_lock_held", "Locks that are held");
    describe_gauge!(
        "cache_lock_oldest_hold_seconds",
        Unit::Seconds,
        "Age of the oldest held lock, not counting the terms of leaders"
    );
    describe_histogram!(
        "cache_lock_wait_seconds",
        Unit::Seconds,
        "Time from the call until the caller has the lock"
    );
    describe_histogram!(
        "cache_lock_hold_seconds",
        Unit::Seconds,
        "Time from the granted request to the end of the critical section"
    );
    describe_counter!("cache_lock_groups_total", "Critical sections of functions with combine");
    describe_counter!("cache_lock_group_items_total", "Items that those groups have processed");
    describe_counter!("cache_lock_failed_groups_total", "Groups that have produced no results");
    describe_gauge!("cache_lock_waiters", "Callers that are waiting for a lock");
    describe_gauge!(
        "cache_lock_shares",
        "Callers that hold a shared lock, by kind: read or permit"
    );
    describe_counter!(
        "cache_lock_lost_total",
        "Leases that ended before their critical sections: expired, gone (the server no longer has the lease), max_hold, shut_down"
    );
    describe_counter!(
        "cache_lock_renewals_total",
        "Lease renewals: renewed, or failed (retried while the lease lasts)"
    );
    describe_counter!(
        "cache_lock_handed_over_total",
        "Locks that passed from one caller in the process to the next without a request"
    );
    describe_counter!(
        "cache_lock_retained_total",
        "Leases that were retained after a critical section"
    );
    describe_counter!(
        "cache_lock_reused_total",
        "Retained leases that a caller got without a request"
    );
    describe_counter!(
        "cache_lock_demanded_total",
        "Retained leases that were released because another process wanted the lock"
    );
    describe_gauge!("cache_lock_connections", "Open connections to the server");
    describe_gauge!(
        "cache_lock_requests_in_flight",
        "Requests that are waiting for the server's response"
    );
    describe_gauge!(
        "cache_lock_requests_in_backlog",
        "Requests that are queued until the server responds to earlier requests"
    );
}
