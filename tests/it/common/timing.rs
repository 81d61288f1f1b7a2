//! The documented times, and helpers that measure them in a simulation.

use std::{ops::RangeInclusive, time::Duration};

use cache_lock::LockManager;
use test_support::{LONG_LEASE, RedisServer, simulation::ROUND_TRIP};
use tokio::time::sleep;

use crate::common::{
    simulated::ms,
    store::{PATIENT, TestStore, release},
};

/// The default `attempt_timeout`.
pub(crate) const ATTEMPT: Duration = ms(1000);
/// How long a lock is reserved for a caller that is not polled.
pub(crate) const HEAD_START: Duration = ms(100);
/// The longest pause of a manager on the waiting list: a second, and 6.25% of jitter.
pub(crate) const LONGEST_RETRY: Duration = ms(1063);
/// The resolution of tokio's timers and of the server's expiries.
pub(crate) const TICK: Duration = ms(1);
pub(crate) const SECOND: Duration = ms(1000);

/// How long a lease is valid after its request was sent (G1).
pub(crate) fn validity(expire: Duration) -> Duration {
    expire - expire / 100 - ms(2)
}

pub(crate) fn round_trip(store: &TestStore) -> Duration {
    if store.is_in_memory() { Duration::ZERO } else { ROUND_TRIP }
}

/// How long a fenced acquisition of a free lock takes. A quorum votes, and then raises the fence.
pub(crate) fn acquisition(store: &TestStore) -> Duration {
    if store.is_quorum() { 2 * ROUND_TRIP } else { round_trip(store) }
}

/// Opens the connections and loads the scripts, which would add round trips to a measured time.
pub(crate) async fn warm_up(locks: &LockManager) {
    for key in ["job", "room"] {
        let guard = locks.acquire(key, &PATIENT).await.expect("it is free");
        guard.extend(LONG_LEASE).await.expect("it is held");

        // A waiter with a shorter lease gets the lock by a pass.
        let shorter = PATIENT.expire(LONG_LEASE / 2);
        let (next, ()) = tokio::join!(biased; locks.acquire(key, &shorter), release(guard));
        release(next.expect("it gets its turn")).await;
    }
    locks.receives_pushes().await.expect("the store responds");

    // A quorum does not wait for its last server, nor a manager for the end of its yield.
    sleep(ms(20)).await;
}

pub(crate) async fn warm_manager(store: &TestStore) -> LockManager {
    let locks = store.manager().await;
    warm_up(&locks).await;
    locks
}

/// The time until a record expires.
pub(crate) fn pttl_of(server: &RedisServer, key: &str) -> Duration {
    ms(server.cli(&["PTTL", key]).parse().expect("the record has an expiry"))
}

#[track_caller]
pub(crate) fn assert_within(time: Duration, range: RangeInclusive<Duration>) {
    assert!(range.contains(&time), "{time:?} is not within {range:?}");
}

/// For a time that depends on the number of round trips, so that saving one fails no test.
#[track_caller]
pub(crate) fn assert_at_most(time: Duration, limit: Duration) {
    assert!(time <= limit, "{time:?} is more than {limit:?}");
}

/// The longest time that the first call of a script takes. The server replies `NOSCRIPT`, and the manager
/// then sends the source.
pub(crate) fn first_script_call(store: &TestStore) -> Duration {
    2 * round_trip(store)
}
