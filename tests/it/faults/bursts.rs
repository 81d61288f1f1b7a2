//! Bursts of more requests than a server executes within one attempt, and slow servers. Each caller
//! gets its lock or an error that names the cause, and sends no unnecessary request.

use std::{
    assert_matches,
    collections::HashSet,
    future::Future,
    pin::pin,
    task::{Context, Waker},
    thread,
    time::Duration,
};

use cache_lock::{BackendErrorKind, LockError, LockGuard, LockKey, LockManager, LockOptions};
use futures_util::future::try_join_all;
use test_support::{Direction, Fault, RedisServer, eventually, simulation::ROUND_TRIP, wait_until};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::ATTEMPT;
use crate::common::{
    monitor::Monitor,
    poll::poll_once,
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, guarded, release},
    waiters::{wait_until_clean, wait_until_idle},
};

simulated! {
    alone:
        set_whose_reply_is_lost_is_taken_back_by_one_request,
        timeout_before_request_is_sent_is_reported_as_such,
        #[cfg(feature = "heavy")] lock_whose_pass_was_not_sent_is_released,
        #[cfg(feature = "heavy")] releases_wait_their_turn_in_backlog,
        slow_server_gets_one_request,
        slow_server_gets_one_request_for_short_lease,
        slow_server_gets_one_release_of_dropped_guard,
        slow_server_gets_one_background_release,
        waiters_of_slow_server_send_no_more_requests_than_others,
        #[cfg(feature = "heavy")] future_is_dropped_at_any_point_of_backlog,
        forbidden_key_holds_up_no_other_release;
}

type Acquired = Result<LockGuard, LockError>;

fn key(number: usize) -> LockKey {
    LockKey::new("burst").part(number)
}

/// Starts a task for each key, which acquires it.
fn burst(locks: &LockManager, keys: usize, options: LockOptions) -> Vec<JoinHandle<Acquired>> {
    let acquire = |number| {
        let locks = locks.clone();
        tokio::spawn(async move { locks.acquire(key(number), &options).await })
    };
    (0..keys).map(acquire).collect()
}

async fn outcomes(tasks: Vec<JoinHandle<Acquired>>) -> Vec<Acquired> {
    let mut outcomes = Vec::new();
    for task in tasks {
        outcomes.push(guarded(task).await.expect("no panic"));
    }
    outcomes
}

/// How many scripts the server has run.
fn scripts(server: &RedisServer) -> u64 {
    server.calls("evalsha") + server.calls("eval")
}

/// The numbers of acquisitions, of releases, and of releases by a token that did not hold the lock.
fn requested_released_forgotten(server: &RedisServer) -> [u64; 3] {
    // Each acquisition reads the time; each release reads the waiting list.
    [server.calls("time"), server.calls("del"), server.calls("zrem")]
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn free_keys_of_burst_cost_one_request_each() {
    const KEYS: usize = 20_000;
    let server = RedisServer::start();
    // A caller that is not polled within an attempt, or a tenth of its lease, requests its lock
    // again. A busy machine needs seconds for this burst.
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(30));
    let locks = builder.connect(&server.url()).await.expect("it runs");
    // Load the scripts and open a connection.
    guarded(locks.run("first", &PATIENT, async |_| ())).await.expect("it is free");
    let [requested, released, _] = requested_released_forgotten(&server);
    let guards = outcomes(burst(&locks, KEYS, PATIENT.expire(Duration::from_mins(10)))).await;
    assert!(guards.iter().all(Result::is_ok), "{:?}", guards.iter().find(|guard| guard.is_err()));
    drop(guards);
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
    let [requested_now, released_now, forgotten] = requested_released_forgotten(&server);
    let (requested, released) = (requested_now - requested, released_now - released);
    assert!(
        requested <= KEYS as u64 && released <= KEYS as u64 && forgotten == 0,
        "{requested} requested, {released} released, {forgotten} forgotten"
    );
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_sets_at_once_are_all_acquired() {
    const SETS: usize = 100;
    const KEYS: usize = 1_000;
    let server = RedisServer::start();
    // If a busy machine stalls a request or its caller for an attempt, the request is repeated.
    let builder = LockManager::builder().attempt_timeout(Duration::from_secs(30));
    let locks = builder.connect(&server.url()).await.expect("it runs");

    let acquire = |set| {
        let (locks, keys) = (locks.clone(), (set * KEYS..(set + 1) * KEYS).map(key));
        tokio::spawn(async move { locks.acquire_all(keys, &PATIENT).await })
    };
    let mut sets = Vec::new();
    for task in (0..SETS).map(acquire).collect::<Vec<_>>() {
        sets.push(guarded(task).await.expect("no panic").expect("all locks are free"));
    }
    assert!(scripts(&server) < (SETS * 3) as u64, "{} scripts", scripts(&server));
    for set in sets {
        guarded(set.release()).await.expect("the server replies");
    }
    wait_until_idle(&locks).await;
}

async fn set_whose_reply_is_lost_is_taken_back_by_one_request() {
    let (server, proxy, locks) = behind_proxy().await;
    let once = PATIENT.timeout(Duration::ZERO).expire(Duration::from_hours(1));
    let set = locks.acquire_all([1, 2].map(key), &PATIENT).await.expect("they are free");
    set.release().await.expect("the server replies");
    let monitor = Monitor::of(&server);

    proxy.set(Direction::Replies, Fault::Hold);
    let start = Instant::now();
    locks.acquire_all((0..100).map(key), &once).await.expect_err("there is no reply");
    assert_eq!(start.elapsed(), ATTEMPT);
    eventually("they are taken back", || server.cli(&["EXISTS", "burst:0", "burst:99"]) == "0")
        .await;

    proxy.pass();
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;

    let calls = monitor.calls(&server);
    assert!(calls.iter().all(|call| call.keys == 0 || call.keys >= 100), "{calls:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a debug build on a busy machine is too slow; scripts/test.sh --soak runs it alone"]
async fn leases_beside_burst_are_renewed() {
    renewed_beside_burst(1_000, Duration::from_secs(4), 5_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it needs both cores; scripts/test.sh --soak runs it alone"]
async fn short_leases_beside_huge_burst_are_renewed() {
    renewed_beside_burst(10_000, Duration::from_secs(2), 200_000).await;
}

async fn renewed_beside_burst(leases: usize, expire: Duration, callers: usize) {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let mut held = Vec::new();
    for number in 0..leases {
        let options = PATIENT.expire(expire);
        let held_key = LockKey::new("held").part(number);
        held.push(guarded(locks.acquire(held_key, &options)).await.expect("it is free"));
    }
    let renewed = server.calls("pexpire");
    // Bursts until each lease was renewed twice.
    while server.calls("pexpire") - renewed < 2 * leases as u64 {
        assert!(outcomes(burst(&locks, callers, PATIENT)).await.iter().all(Result::is_ok));
        wait_until("all are released", || locks.in_hand().keys == leases);
    }
    assert!(held.iter().all(|guard| !guard.is_lost()));
}

async fn timeout_before_request_is_sent_is_reported_as_such() {
    const CALLERS: usize = 2_000;
    let (server, proxy, locks) = behind_proxy().await;
    locks.run("first", &PATIENT, async |_| ()).await.expect("it is free");

    proxy.set(Direction::Replies, Fault::Hold);
    let ahead = burst(&locks, CALLERS, PATIENT);
    eventually("the connection is full", || locks.in_hand().tasks >= CALLERS).await;

    // The short lease shortens this caller's attempt.
    let hasty = PATIENT.timeout(Duration::ZERO).expire(Duration::from_secs(1));
    let start = Instant::now();
    let error = locks.acquire("behind", &hasty).await.expect_err("there is no reply");
    assert_eq!(start.elapsed(), ms(500));
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Overloaded, "{error}");
    assert!(error.is_retryable(), "{error}");

    proxy.pass();
    assert!(outcomes(ahead).await.iter().all(Result::is_ok));
    assert_eq!(server.cli(&["EXISTS", "behind:{behind}:fence"]), "0", "it was never sent");
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;

    locks.run(key(0), &PATIENT, async |_| ()).await.expect("the server responds again");
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn unpolled_requests_hold_up_no_other() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    let mut unpolled: Vec<_> =
        (0..1_000).map(|number| Box::pin(locks.acquire(key(number), &PATIENT))).collect();
    unpolled.retain_mut(|acquiring| {
        let mut context = Context::from_waker(Waker::noop());
        acquiring.as_mut().poll(&mut context).is_pending()
    });
    for number in 0..100 {
        let run = locks.run(LockKey::new("other").part(number), &PATIENT, async |_| ());
        guarded(run).await.expect("it is free");
    }
    for acquiring in unpolled {
        drop(guarded(acquiring).await.expect("it is free"));
    }
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
}

#[cfg(feature = "heavy")]
#[tokio::test(flavor = "multi_thread")]
async fn callers_that_give_up_in_backlog_leave_nothing() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    for _ in 0..10 {
        let tasks = burst(&locks, 2_000, PATIENT);
        for (number, task) in tasks.iter().enumerate() {
            if number % 3 > 0 {
                task.abort();
            }
            if number % 50 == 0 {
                tokio::task::yield_now().await;
            }
        }
        for task in tasks {
            match guarded(task).await {
                Ok(outcome) => drop(outcome.expect("it is free")),
                Err(error) => assert!(error.is_cancelled()),
            }
        }
    }
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
}

#[cfg(feature = "heavy")]
async fn lock_whose_pass_was_not_sent_is_released() {
    let (server, proxy, locks) = behind_proxy().await;
    let hour = PATIENT.expire(Duration::from_hours(1));
    let guard = locks.acquire("room", &hour).await.expect("it is free");

    proxy.set(Direction::Replies, Fault::Hold);
    let before_it = burst(&locks, 2_000, PATIENT);
    eventually("all of them wait", || locks.in_hand().tasks >= 2_000).await;

    // The release waits in the backlog, and so does the pass of the caller that comes meanwhile.
    let releasing = tokio::spawn(guard.release());
    eventually("it is released", || locks.in_hand().leases == 0).await;

    let next = tokio::spawn({
        let locks = locks.clone();
        async move { locks.acquire("room", &PATIENT).await }
    });
    eventually("the next caller waits", || locks.in_hand().tasks >= 2_002).await;

    for task in [releasing.abort_handle(), next.abort_handle()] {
        task.abort();
    }
    assert!(releasing.await.is_err_and(|error| error.is_cancelled()));
    assert!(next.await.is_err_and(|error| error.is_cancelled()));

    proxy.pass();
    drop(outcomes(before_it).await);
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
}

/// A server that keeps replying has not failed, however long its backlog takes.
#[cfg(feature = "heavy")]
async fn releases_wait_their_turn_in_backlog() {
    const HELD: usize = 5_000;
    let (server, proxy, locks) = behind_proxy().await;

    // Small batches do not raise the limit on requests in flight, so most releases have to queue.
    let mut guards = Vec::new();
    for first in (0..HELD).step_by(100) {
        let batch = (first..first + 100).map(|number| locks.acquire(key(number), &PATIENT));
        guards.extend(try_join_all(batch).await.expect("they are free"));
    }

    proxy.set(Direction::Replies, Fault::Delay(ATTEMPT / 4));
    let start = Instant::now();
    let releases: Vec<_> = guards.into_iter().map(|guard| tokio::spawn(release(guard))).collect();

    for release in releases {
        release.await.expect("it succeeds");
    }
    assert!(start.elapsed() > ATTEMPT, "the backlog took only {:?}", start.elapsed());

    proxy.pass();
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
}

/// Acquires a lock over a link whose reply arrives just before the attempt ends.
async fn assert_one_request(options: LockOptions, attempt: Duration) {
    let (server, proxy, locks) = behind_proxy().await;
    // Load the scripts.
    locks.run("first", &PATIENT, async |_| ()).await.expect("it is free");

    let delay = attempt / 2 - ROUND_TRIP;
    proxy.set_both(Fault::Delay(delay));
    let monitor = Monitor::of(&server);

    let start = Instant::now();
    let _guard = locks.acquire("room", &options).await.expect("it is free");
    assert_eq!(start.elapsed(), 2 * delay + ROUND_TRIP);

    // A second request could still be on its way.
    sleep(delay + ROUND_TRIP).await;
    let calls: Vec<_> = monitor.calls(&server).into_iter().filter(|call| call.keys > 0).collect();
    assert_matches!(&calls[..], [call] if call.is_acquire(), "{calls:?}");
}

async fn slow_server_gets_one_request() {
    assert_one_request(PATIENT, ATTEMPT).await;
}

/// The shortest lease gives a request 50 ms.
async fn slow_server_gets_one_request_for_short_lease() {
    assert_one_request(PATIENT.expire(ms(100)).renew(false), ms(50)).await;
}

/// The releases that a slow server gets when `end` ends a section, while another manager waits.
async fn releases_over_slow_link(end: impl AsyncFnOnce(&LockManager, &dyn Fn())) -> usize {
    let (server, proxy, locks) = behind_proxy().await;

    // Load the scripts.
    locks.run("first", &PATIENT, async |_| ()).await.expect("it is free");
    server.cli(&["ZADD", "room:{room}:waiting", "1", "cl2:gone:0"]);
    let monitor = Monitor::of(&server);

    end(&locks, &|| proxy.set_both(Fault::Delay(ms(250)))).await;
    sleep(10 * ATTEMPT).await;
    assert_eq!(locks.in_hand().keys + locks.in_hand().tasks, 0);

    monitor.calls(&server).iter().filter(|call| call.is_release()).count()
}

async fn slow_server_gets_one_release_of_dropped_guard() {
    let releases = releases_over_slow_link(async |locks, slow_down| {
        let guard = locks.acquire("room", &PATIENT).await.expect("it is free");
        slow_down();
        drop(guard);
    });
    assert_eq!(releases.await, 1);
}

async fn slow_server_gets_one_background_release() {
    let releases = releases_over_slow_link(async |locks, slow_down| {
        let options = PATIENT.background_release(true);
        locks.run("room", &options, async |_| slow_down()).await.expect("it is free");
    });
    assert_eq!(releases.await, 1);
}

#[tokio::test]
async fn background_release_on_blocked_runtime_is_sent() {
    const LONG_ATTEMPT: Duration = Duration::from_mins(1);
    let server = RedisServer::builder().config("repl-diskless-sync-delay", "0").start();
    // A grant may wait half an attempt for its replica; a release may not.
    let _replica = RedisServer::builder().replica_of(&server).start();
    wait_until("it replicates", || server.cli(&["INFO", "replication"]).contains("state=online"));
    let builder = LockManager::builder().attempt_timeout(LONG_ATTEMPT).replicas(1);
    let locks = builder.connect(&server.url()).await.expect("it runs");
    let options = PATIENT.expire(Duration::from_hours(1)).background_release(true);
    guarded(locks.run("room", &options, async |_| ())).await.expect("it is free");
    let blocking = async move {
        let start = std::time::Instant::now();
        while server.cli(&["EXISTS", "room"]) == "1" {
            assert!(start.elapsed() < LONG_ATTEMPT / 3, "the release hangs");
            thread::sleep(Duration::from_millis(5));
        }
    };
    tokio::spawn(blocking).await.expect("the lock is released");
}

async fn waiters_of_slow_server_send_no_more_requests_than_others() {
    let (server, proxy, locks) = behind_proxy().await;

    proxy.set_both(Fault::Delay(ms(150)));
    let monitor = Monitor::of(&server);
    let section = || locks.run("room", &PATIENT, async |_| ());
    let (first, second) = tokio::join!(biased; section(), section());
    first.expect("it is free");
    second.expect("it is passed on");
    wait_until_idle(&locks).await;

    let calls = monitor.calls(&server);
    // A script that the server did not know is resent under the same token.
    let requested: HashSet<_> =
        calls.iter().filter(|call| call.is_acquire()).map(|call| &call.owner).collect();
    let released = calls.iter().filter(|call| call.is_release()).count();
    assert!(requested.len() <= 2 && released <= requested.len(), "{calls:?}");
}

#[cfg(feature = "heavy")]
async fn future_is_dropped_at_any_point_of_backlog() {
    let (server, proxy, locks) = behind_proxy().await;
    locks.run("first", &PATIENT, async |_| ()).await.expect("it is free");

    proxy.set(Direction::Requests, Fault::Delay(ms(20)));
    for polls in 0..8 {
        let mut ahead = pin!(outcomes(burst(&locks, 500, PATIENT)));
        assert!(poll_once(ahead.as_mut()).await.is_none());

        tokio::task::yield_now().await;
        {
            let mut acquiring = pin!(locks.acquire("room", &PATIENT));
            for _ in 0..polls {
                if poll_once(acquiring.as_mut()).await.is_some() {
                    break;
                }
                sleep(ms(15)).await;
            }
        }
        assert!(ahead.await.iter().all(Result::is_ok));
        wait_until_idle(&locks).await;
    }

    proxy.pass();
    wait_until_clean(&server).await;
}

/// Releases that have queued share a script, which an ACL refuses as a whole.
async fn forbidden_key_holds_up_no_other_release() {
    const HELD: usize = 1_000;
    let server = RedisServer::builder().user("app", "word", "~* &* +@all").start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("it runs");
    let hour = PATIENT.expire(Duration::from_hours(1));
    let mut guards = outcomes(burst(&locks, HELD, hour)).await;
    guards.insert(HELD - 10, locks.acquire("forbidden", &hour).await);
    server.cli(&["ACL", "SETUSER", "app", "resetkeys", "~burst:*"]);

    server.stop();
    drop(guards);

    server.cont();
    eventually("the others are released", || locks.in_hand().keys == 1).await;
    assert_eq!(server.cli(&["EXISTS", "burst:0", "burst:999", "forbidden"]), "1");
}
