//! The deadline of an acquisition, and the error that is returned at the deadline.

use std::{assert_matches, time::Duration};

use cache_lock::{BackendErrorKind, LockError, LockGuard, LockManager, LockOptions};
use test_support::{Direction, Fault, Proxy, RedisServer, eventually, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    timing::{ATTEMPT, assert_within},
};

simulated! {
    alone:
        zero_timeout_sends_one_request,
        caller_with_zero_timeout_is_refused_by_first_reply,
        #[cfg(feature = "heavy")] unlimited_wait_ends_with_holder,
        lock_held_to_deadline_is_contention,
        server_silent_for_longer_than_attempt_is_timeout,
        server_silent_at_deadline_is_contention,
        server_unreachable_at_deadline_is_named;
}

const OPTIONS: LockOptions = LockOptions::new().expire(Duration::from_hours(1));
const FOR_EVER: LockOptions = OPTIONS.timeout(Duration::MAX);

/// A server with a lock that is held, and a manager that reaches it through a proxy.
struct Held {
    server: RedisServer,
    proxy: Proxy,
    locks: LockManager,
    guard: LockGuard,
}

impl Held {
    async fn new() -> Self {
        let server = RedisServer::start();
        let proxy = Proxy::start(server.port());
        let holder = LockManager::connect(&server.url()).await.expect("the server runs");
        let guard = holder.acquire("room", &OPTIONS).await.expect("it is free");
        let url = server.url_through(proxy.port());
        let locks = LockManager::connect(&url).await.expect("the server runs");
        server.cli(&["CONFIG", "RESETSTAT"]);
        Self { server, proxy, locks, guard }
    }

    /// Waits for the lock until the timeout. The proxy goes silent after `delay`.
    async fn silent_after(&self, delay: Duration, timeout: Duration) -> LockError {
        let locks = self.locks.clone();
        let start = Instant::now();
        let waiter =
            tokio::spawn(async move { locks.acquire("room", &OPTIONS.timeout(timeout)).await });

        sleep(delay).await;
        self.proxy.swallow();

        let error = waiter.await.expect("no panic").expect_err("it is held");
        assert_eq!(start.elapsed(), timeout);
        error
    }
}

async fn zero_timeout_sends_one_request() {
    let held = Held::new().await;
    let once = OPTIONS.timeout(Duration::ZERO);

    let start = Instant::now();
    let error = held.locks.acquire("room", &once).await.expect_err("it is held");
    assert_eq!(start.elapsed(), ROUND_TRIP);
    assert!(error.is_contended() && error.is_retryable(), "{error}");
    assert_eq!(held.server.calls("evalsha"), 1);
    assert!(held.locks.try_acquire("room", &FOR_EVER).await.expect("it responds").is_none());
    assert_eq!(held.server.calls("evalsha"), 2, "`try_acquire` does not wait either");
}

async fn caller_with_zero_timeout_is_refused_by_first_reply() {
    let held = Held::new().await;
    held.proxy.set(Direction::Replies, Fault::Hold);
    let acquire = |timeout| {
        let locks = held.locks.clone();
        let options = OPTIONS.timeout(timeout);

        tokio::spawn(async move { locks.acquire("room", &options).await })
    };
    // The second caller finds a request in flight.
    let first = acquire(Duration::from_secs(10));
    eventually("it sends a request", || held.server.calls("evalsha") == 1).await;

    let second = acquire(Duration::ZERO);
    eventually("both wait", || held.locks.in_hand().tasks >= 2).await;

    held.proxy.pass();
    let sooner = async {
        tokio::select! {
            biased;
            refused = second => refused.expect("no panic").expect_err("it is held"),
            _ = first => panic!("the second waits for longer than the first"),
        }
    };
    assert!(sooner.await.is_contended());
}

#[cfg(feature = "heavy")]
async fn unlimited_wait_ends_with_holder() {
    let held = Held::new().await;
    let locks = held.locks.clone();
    let cancelled = tokio::time::timeout(ms(50), locks.acquire("room", &FOR_EVER));
    assert!(cancelled.await.is_err());

    let waiter = tokio::spawn(async move { locks.acquire("room", &FOR_EVER).await });
    eventually("it waits", || held.server.calls("evalsha") >= 10).await;

    held.guard.release().await.expect("the server runs");
    drop(waiter.await.expect("no panic").expect("it was released"));
}

async fn lock_held_to_deadline_is_contention() {
    let held = Held::new().await;
    let timeout = ms(300);
    let error = held.locks.acquire("room", &OPTIONS.timeout(timeout)).await;
    let error = error.expect_err("it is held");
    let LockError::Contended { waited, no_expiry, key, holder, .. } = &error else {
        panic!("{error:?}")
    };
    assert_eq!((*no_expiry, key.as_str()), (false, "room"));
    // The last try begins at the deadline.
    assert_within(*waited, timeout..=timeout + ROUND_TRIP);

    let holder = holder.as_deref().expect("it is known");
    assert_eq!(holder, "simulated.1", "the host and the process ID of a simulation");
    assert!(error.to_string().contains(holder), "the error names it");
}

/// The server is silent for longer than the attempt timeout.
async fn server_silent_for_longer_than_attempt_is_timeout() {
    let held = Held::new().await;
    let error = held.silent_after(ATTEMPT / 2, 4 * ATTEMPT).await;
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Timeout);
}

/// The deadline comes before the attempt timeout.
async fn server_silent_at_deadline_is_contention() {
    let held = Held::new().await;
    // The retry after two seconds gets no reply.
    let error = held.silent_after(ms(1500), ms(2500)).await;
    assert!(error.is_contended(), "{error}");
}

async fn server_unreachable_at_deadline_is_named() {
    let held = Held::new().await;
    let locks = held.locks.clone();
    let options = OPTIONS.timeout(Duration::from_secs(2));
    let start = Instant::now();
    let waiter = tokio::spawn(async move { locks.acquire("room", &options).await });
    eventually("the server has received it", || held.server.calls("evalsha") >= 2).await;

    held.proxy.refuse();
    let error = waiter.await.expect("no panic").expect_err("it is held");
    assert_eq!(start.elapsed(), Duration::from_secs(2));
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Unreachable);
}

#[tokio::test]
async fn times_out_of_range_are_refused() {
    let locks = LockManager::in_memory();
    for expire in [Duration::ZERO, Duration::from_millis(99), Duration::MAX] {
        let error = locks.acquire("room", &OPTIONS.expire(expire)).await.err();
        let Some(LockError::InvalidOption { option, value, .. }) = error else {
            panic!("{expire:?}: {error:?}")
        };
        assert_eq!((option, value), ("expire", expire));
    }
    let guard = locks.acquire("room", &OPTIONS).await.expect("it is free");
    for duration in [Duration::ZERO, Duration::from_millis(99), Duration::MAX] {
        let error = guard.extend(duration).await.err();
        let Some(LockError::InvalidOption { value, .. }) = error else {
            panic!("{duration:?}: {error:?}")
        };
        assert_eq!(value, duration);
    }
    for attempt in [Duration::ZERO, Duration::MAX] {
        let built = LockManager::builder().attempt_timeout(attempt).in_memory(Default::default());
        assert_matches!(built, Err(LockError::InvalidOption { value, .. }) if value == attempt);
    }
}
