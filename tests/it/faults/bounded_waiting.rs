//! The times that G6 promises, with servers that are silent or slow.

use std::time::Duration;

use cache_lock::{LockError, LockKey, LockManager, LockManagerBuilder, LockOptions};
use test_support::{Direction, Fault, LONG_LEASE, Proxy, RedisServer, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use super::ATTEMPT;
use crate::common::{
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, release},
    timing::warm_up,
    waiters::wait_until_idle,
};

simulated! {
    with_requests:
        silent_store_ends_lock_after_timeout_or_attempt,
        silent_store_ends_set_within_timeout_and_two_attempts,
        attempt_is_attempt_timeout_or_half_of_lease;
    [redis, cluster]:
        silent_store_ends_shares_after_timeout_or_attempt;
    alone:
        slow_set_ends_within_timeout_and_two_attempts,
        contention_needs_recent_response,
        #[cfg(feature = "heavy")] call_after_a_yield_is_not_refused_as_contended;
}

/// The keys share a hash tag, so that a cluster has them on one node.
const ROOM: &str = "{hotel}:room";
const HALL: &str = "{hotel}:hall";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Connection {
    Open,
    Missing,
}

/// Timeouts below, at and above one attempt, each with and without a connection.
fn cases() -> impl Iterator<Item = (Duration, Connection)> {
    [Duration::ZERO, ms(300), ATTEMPT, ms(2500)]
        .into_iter()
        .flat_map(|timeout| [(timeout, Connection::Open), (timeout, Connection::Missing)])
}

fn servers(store: &TestStore) -> &[RedisServer] {
    match store {
        TestStore::Memory(_) => &[],
        TestStore::Redis(server) => std::slice::from_ref(server),
        TestStore::Cluster(cluster) => cluster.nodes(),
        TestStore::Quorum(servers) => &**servers,
    }
}

/// Returns a new manager, and stops all its servers.
async fn silenced(
    store: &TestStore,
    builder: LockManagerBuilder,
    connection: Connection,
) -> LockManager {
    let locks = if connection == Connection::Open {
        servers(store).iter().for_each(RedisServer::cont);
        let locks = store.build(builder).await;
        release(locks.acquire("{hotel}:lobby", &PATIENT).await.expect("it is free")).await;
        wait_until_idle(&locks).await;
        locks
    } else {
        store.cold_manager(builder)
    };

    servers(store).iter().for_each(RedisServer::stop);
    locks
}

/// When a request fails. The wait for a connection and a quorum's vote each end a tenth early, so
/// that the error can name the cause.
fn request_time(store: &TestStore, attempt: Duration, connection: Connection) -> Duration {
    let time = if store.is_quorum() { attempt * 9 / 10 } else { attempt };
    if connection == Connection::Missing { time * 9 / 10 } else { time }
}

/// Returns how long a call takes to fail with a retryable error of the backend.
async fn time_to_fail<T>(call: impl Future<Output = Result<T, LockError>>) -> Duration {
    let start = Instant::now();
    let error = call.await.map(drop).expect_err("the server is too slow");
    assert!(matches!(error, LockError::Backend { .. }) && error.is_retryable(), "{error}");

    start.elapsed()
}

async fn assert_bounded<T>(
    store: &TestStore,
    acquire: impl AsyncFn(&LockManager, &LockOptions) -> Result<T, LockError>,
) {
    for (timeout, connection) in cases() {
        let locks = silenced(store, LockManager::builder(), connection).await;

        let time = time_to_fail(acquire(&locks, &PATIENT.timeout(timeout))).await;
        assert_eq!(time, timeout.max(request_time(store, ATTEMPT, connection)), "{connection:?}");
    }
}

async fn silent_store_ends_lock_after_timeout_or_attempt(store: TestStore) {
    assert_bounded(&store, async |locks, options| locks.acquire(ROOM, options).await).await;
    assert_bounded(&store, async |locks, options| locks.acquire_unfenced(HALL, options).await)
        .await;
}

async fn silent_store_ends_shares_after_timeout_or_attempt(store: TestStore) {
    assert_bounded(&store, async |locks, options| locks.acquire_read(ROOM, options).await).await;
    assert_bounded(&store, async |locks, options| locks.acquire_permit(HALL, 2, options).await)
        .await;
}

async fn silent_store_ends_set_within_timeout_and_two_attempts(store: TestStore) {
    for (timeout, connection) in cases() {
        let locks = silenced(&store, LockManager::builder(), connection).await;
        // If the request for all locks fails before the wait has ended, the first lock is requested
        // alone. A quorum begins with that request.
        let requests = if connection == Connection::Missing && !store.is_quorum() { 2 } else { 1 };
        let expected = timeout.max(requests * request_time(&store, ATTEMPT, connection));

        let time = time_to_fail(locks.acquire_all([HALL, ROOM], &PATIENT.timeout(timeout))).await;
        assert_eq!(time, expected, "{timeout:?}, {connection:?}");
    }
}

async fn attempt_is_attempt_timeout_or_half_of_lease(store: TestStore) {
    for (lease, attempt) in [(ms(100), ms(50)), (ms(4000), ms(2000)), (LONG_LEASE, ms(3000))] {
        let builder = LockManager::builder().attempt_timeout(ms(3000));
        let locks = silenced(&store, builder, Connection::Open).await;

        let time = time_to_fail(locks.acquire(ROOM, &ONCE.expire(lease))).await;
        assert_eq!(time, request_time(&store, attempt, Connection::Open));
    }
}

/// This is the worst case: each lock takes a request, and each request takes almost an attempt.
async fn slow_set_ends_within_timeout_and_two_attempts() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let url = server.url_through(proxy.port()) + "?sharded=true";
    let locks = LockManager::connect(&url).await.expect("the server runs");
    // Load the scripts.
    release(locks.lock("room").await.expect("it is free")).await;

    let request = ATTEMPT - ms(1);
    proxy.set(Direction::Replies, Fault::Delay(request - ROUND_TRIP));

    for (timeout, requests) in [(2 * ATTEMPT, 4), (Duration::ZERO, 3)] {
        let options = PATIENT.timeout(timeout);
        let set = locks.acquire_all((0..10).map(|id| LockKey::new("account").part(id)), &options);
        assert_eq!(time_to_fail(set).await, requests * request);

        // The releases would delay the next set.
        sleep(10 * ATTEMPT).await;
    }
}

/// The server has reported the lock as taken, and goes silent some time before the timeout.
async fn contention_needs_recent_response() {
    let timeout = Duration::from_secs(5);
    let options = PATIENT.timeout(timeout);

    // A waiter retries about once a second, so in the longer silence a whole attempt fails.
    for (silence, is_contended) in [(ms(1), true), (ms(1100) + ATTEMPT, false)] {
        let server = RedisServer::start();
        let holder = LockManager::connect(&server.url()).await.expect("the server runs");
        let locks = LockManager::connect(&server.url()).await.expect("the server runs");
        let _guard = holder.acquire("room", &PATIENT).await.expect("it is free");

        let start = Instant::now();
        let waiter = tokio::spawn(async move { locks.acquire("room", &options).await });
        sleep(timeout - silence).await;
        server.stop();

        let error = waiter.await.expect("no panic").expect_err("it is held");
        assert_eq!(start.elapsed(), timeout);
        assert_eq!(error.is_contended(), is_contended, "{error}");
    }
}

/// A manager without pushes yields after each section of this length.
#[cfg(feature = "heavy")]
async fn call_after_a_yield_is_not_refused_as_contended() {
    const SECTION: Duration = ms(100);

    for (awaits_release, is_silent) in [(true, true), (false, true), (true, false), (false, false)]
    {
        for timeout in [ms(7), ms(500), ATTEMPT] {
            let server = RedisServer::builder().user("app", "word", "~* +@all -@pubsub").start();
            let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");
            warm_up(&locks).await;

            let guard = locks.acquire("room", &PATIENT).await.expect("it is free");
            sleep(SECTION).await;
            if awaits_release {
                release(guard).await
            } else {
                drop(guard)
            }
            if is_silent {
                server.stop();
            }

            let outcome = locks.acquire("room", &PATIENT.timeout(timeout)).await;
            let is_right = match &outcome {
                Ok(_) => !is_silent,
                Err(error) => is_silent && matches!(error, LockError::Backend { .. }),
            };
            assert!(is_right, "{timeout:?}, awaited release: {awaits_release}: {outcome:?}");
        }
    }
}
