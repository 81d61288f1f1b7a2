//! G5: a caller that was granted the lock, or requests it, and is not polled, stops no other
//! caller.

use std::{
    assert_matches,
    sync::{
        Arc, Barrier,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use cache_lock::{BackendErrorKind, LockError, LockGuard, LockManager, LockOptions};
use test_support::{RedisServer, eventually, simulation::ROUND_TRIP, wait_until};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until},
};

use crate::common::{
    monitor::Monitor,
    poll::assert_pending,
    simulated::{ms, simulated},
    store::{LONG, TestStore, guarded, on_store, release},
    timing::{ATTEMPT, HEAD_START, SECOND, assert_within, round_trip, warm_manager},
    waiters::{
        Acquiring, Offer, acquiring, inbox, listed, retain, wait_until_clean, wait_until_idle,
        wait_until_listed,
    },
};

simulated! {
    each_store:
        grant_to_unpolled_waiter_passes_on,
        grant_to_unpolled_waiter_passes_to_other_manager,
        waiter_polled_after_its_timeout_is_stalled,
        waiter_woken_near_its_timeout_reports_contention,
        woken_waiter_that_is_polled_late_is_stalled,
        waiter_whose_offer_is_taken_over_reports_contention,
        unpolled_waiters_stop_no_later_waiter;
    with_requests:
        unpolled_request_stops_no_other_caller,
        unpolled_release_stops_no_other_caller;
    alone:
        grant_by_push_to_unpolled_waiter_passes_on,
        #[cfg(feature = "heavy")] lease_of_unpolled_waiter_is_not_extended;
}

on_store!(redis: blocked_thread_stops_no_other_caller);
on_store!(cluster: blocked_thread_stops_no_other_caller);
on_store!(quorum: blocked_thread_stops_no_other_caller);

async fn taken(locks: &LockManager) -> LockGuard {
    locks.acquire("room", &LONG).await.expect("the lock is free")
}

/// A caller that was left unpolled gets the lock when it is polled again.
async fn comes_back(unpolled: Acquiring, locks: &LockManager) {
    release(unpolled.await.expect("the lock is free")).await;
    wait_until_idle(locks).await;
}

async fn grant_to_unpolled_waiter_passes_on(store: TestStore) {
    let locks = warm_manager(&store).await;
    let guard = taken(&locks).await;
    let mut unpolled = acquiring(&locks, LONG);

    let offer = Offer::watch(&mut unpolled);

    release(guard).await;
    let guard = taken(&locks).await;
    assert_eq!(offer.age(), HEAD_START);

    release(guard).await;
    comes_back(unpolled, &locks).await;
}

/// The server is not at fault, and the error says so.
async fn waiter_polled_after_its_timeout_is_stalled(store: TestStore) {
    let locks = store.manager().await;
    let guard = taken(&locks).await;
    let mut unpolled = acquiring(&locks, LONG.timeout(SECOND * 3 / 2));

    assert_pending(&mut unpolled);
    release(guard).await;
    release(taken(&locks).await).await;
    sleep(SECOND * 5 / 2).await;
    let error = unpolled.await.expect_err("its time has expired");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Stalled, "{error}");
    wait_until_idle(&locks).await;
}

/// The error of a waiter that is woken 50 ms before its timeout, because the waiter ahead of it has
/// not taken its offer, and is polled `delay` after that.
async fn error_of_woken_waiter(store: &TestStore, delay: Duration) -> LockError {
    let locks = warm_manager(store).await;
    let guard = taken(&locks).await;
    let timeout = SECOND * 2;
    let woken_at = Instant::now() + timeout - ms(50);

    let mut unpolled = acquiring(&locks, LONG);
    let mut woken = acquiring(&locks, LONG.timeout(timeout));
    assert_pending(&mut unpolled);
    assert_pending(&mut woken);

    sleep_until(woken_at - HEAD_START).await;
    release(guard).await;

    sleep_until(woken_at + delay).await;
    let error = woken.await.expect_err("its time has expired");

    comes_back(unpolled, &locks).await;
    error
}

async fn waiter_woken_near_its_timeout_reports_contention(store: TestStore) {
    for delay in [ms(50), ms(60)] {
        let error = error_of_woken_waiter(&store, delay).await;
        assert!(error.is_contended(), "{delay:?}: {error}");
    }
}

/// The lock may have become free since the wake-up, so the error names the caller's runtime.
async fn woken_waiter_that_is_polled_late_is_stalled(store: TestStore) {
    let error = error_of_woken_waiter(&store, ms(200)).await;

    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Stalled, "{error}");
}

/// A caller that returns after a missed turn does not wait for the head start of the next one.
async fn waiter_whose_offer_is_taken_over_reports_contention(store: TestStore) {
    let locks = warm_manager(&store).await;
    let guard = taken(&locks).await;
    let mut returning = acquiring(&locks, LONG);
    assert_pending(&mut returning);
    release(guard).await;

    let guard = taken(&locks).await;
    let timeout = SECOND * 2;
    let deadline = Instant::now() + timeout;
    let mut displaced = acquiring(&locks, LONG.timeout(timeout));
    assert_pending(&mut displaced);

    sleep_until(deadline - ms(50)).await;
    release(guard).await;

    sleep_until(deadline).await;
    let guard = returning.await.expect("it takes the offer over");
    let error = displaced.await.expect_err("its time has expired");
    assert!(error.is_contended(), "{error}");

    release(guard).await;
    wait_until_idle(&locks).await;
}

async fn grant_to_unpolled_waiter_passes_to_other_manager(store: TestStore) {
    let locks = warm_manager(&store).await;
    let other = warm_manager(&store).await;
    let guard = taken(&locks).await;
    let mut unpolled = acquiring(&locks, LONG);

    let offer = Offer::watch(&mut unpolled);

    release(guard).await;
    sleep(HEAD_START / 2).await;
    let guard = taken(&other).await;
    if store.is_in_memory() || store.is_quorum() {
        // No demand arrives, so the offer lasts an attempt. Polls are up to 4 ms apart.
        assert_within(offer.age(), HEAD_START..=ATTEMPT + ms(4) + 4 * round_trip(&store));
    } else {
        // A release and a claim follow.
        assert_within(offer.age(), HEAD_START..=HEAD_START + 2 * ROUND_TRIP);
    }

    release(guard).await;
    comes_back(unpolled, &locks).await;
    wait_until_idle(&other).await;
}

async fn unpolled_waiters_stop_no_later_waiter(store: TestStore) {
    let locks = store.manager().await;
    let guard = taken(&locks).await;
    let mut unpolled: Vec<_> = (0..10).map(|_| acquiring(&locks, LONG)).collect();

    unpolled.iter_mut().for_each(assert_pending);
    let last = acquiring(&locks, LONG);
    release(guard).await;
    release(last.await.expect("the lock is free")).await;

    for waiter in unpolled {
        release(waiter.await.expect("the lock is free")).await;
    }
    wait_until_idle(&locks).await;
}

/// A caller that has requested the free lock, and has not seen the response.
fn in_flight(locks: &LockManager) -> Acquiring {
    let mut unpolled = acquiring(locks, LONG);
    assert_pending(&mut unpolled);
    unpolled
}

async fn unpolled_request_stops_no_other_caller(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;
    let unpolled = in_flight(&locks);

    release(taken(&other).await).await;
    release(taken(&locks).await).await;
    comes_back(unpolled, &locks).await;
}

async fn unpolled_release_stops_no_other_caller(store: TestStore) {
    let locks = store.manager().await;
    let other = store.manager().await;
    let mut releasing = Box::pin(taken(&locks).await.release());
    assert!(releasing.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());

    let mut unpolled = acquiring(&locks, LONG);
    assert_pending(&mut unpolled);
    release(taken(&other).await).await;
    release(taken(&locks).await).await;
    releasing.await.expect("the server responds");
    comes_back(unpolled, &locks).await;
}

/// The runtime has no other thread, so its connection stalls too.
async fn blocked_thread_stops_no_other_caller(store: TestStore) {
    let (locks, other) = (store.manager().await, store.manager().await);
    let (blocked, is_blocked) = oneshot::channel();
    let (free, is_free) = std::sync::mpsc::channel();
    let thread = std::thread::spawn({
        let locks = locks.clone();
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                release(taken(&locks).await).await;
                let unpolled = in_flight(&locks);
                blocked.send(()).expect("the test waits");
                is_free.recv().expect("the others had the lock");
                comes_back(unpolled, &locks).await;
            });
        }
    });
    is_blocked.await.expect("no panic");
    release(taken(&other).await).await;
    release(taken(&locks).await).await;
    free.send(()).expect("it waits");
    thread.join().expect("no panic");
}

/// A manager whose only waiter is left unpolled is granted the lock, by push.
async fn grant_by_push_to_unpolled_waiter_passes_on() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let holder = warm_manager(&store).await;
    let locks = warm_manager(&store).await;
    let other = warm_manager(&store).await;
    let guard = taken(&holder).await;
    let mut unpolled = acquiring(&locks, LONG);

    assert_pending(&mut unpolled);
    wait_until_listed(server, 1).await;

    let waiting = tokio::spawn(acquiring(&other, LONG));
    wait_until_listed(server, 2).await;

    // Each of the two managers gets the lock by a release and a claim. A yield may add 4 ms.
    let start = Instant::now();
    release(guard).await;
    let guard = waiting.await.expect("no panic").expect("the lock is free");
    let earliest = HEAD_START + 4 * ROUND_TRIP;
    assert_within(start.elapsed(), earliest..=earliest + ms(4));

    release(guard).await;
    comes_back(unpolled, &locks).await;
    wait_until_clean(server).await;
}

/// A lease of which more than a third is used up is extended as soon as its section begins, and not
/// before.
#[cfg(feature = "heavy")]
async fn lease_of_unpolled_waiter_is_not_extended() {
    const EXPIRE: LockOptions = LONG.expire(SECOND.saturating_mul(6));
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let locks = store.manager().await;
    let guard = locks.acquire("room", &EXPIRE.renew(false)).await.expect("it is free");
    let mut unpolled = acquiring(&locks, EXPIRE);
    assert_pending(&mut unpolled);
    sleep(SECOND * 5 / 2).await;
    let monitor = Monitor::of(server);
    release(guard).await;
    // The lease is passed on, and released because there is no other waiter.
    wait_until_clean(server).await;
    let calls = monitor.calls(server);
    assert!(calls.iter().all(|call| call.keys > 1), "{calls:?}");
    assert!(calls.iter().any(|call| call.is_release()), "{calls:?}");

    // The same with a caller that is polled.
    let guard = locks.acquire("room", &EXPIRE.renew(false)).await.expect("it is free");
    let waiting = tokio::spawn(acquiring(&locks, EXPIRE));
    sleep(SECOND * 5 / 2).await;
    release(guard).await;
    let guard = waiting.await.expect("no panic").expect("it is free");
    eventually("it is extended", || monitor.calls(server).iter().any(|call| call.keys == 1)).await;
    release(guard).await;
    comes_back(unpolled, &locks).await;
}

/// With an attempt timeout of a minute, no caller waits that long for a request on a stalled
/// connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_thread_stops_no_caller_of_slow_server() {
    let server = RedisServer::start();
    let builder = LockManager::builder().attempt_timeout(Duration::from_mins(1));
    let locks = builder.connect(&server.url()).await.expect("the server runs");
    let (blocked, free) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let thread = std::thread::spawn({
        let (locks, blocked, free) = (locks.clone(), Arc::clone(&blocked), Arc::clone(&free));
        move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async {
                release(taken(&locks).await).await;
                let mut unpolled = acquiring(&locks, LONG);
                assert_pending(&mut unpolled);
                blocked.store(true, Ordering::SeqCst);
                wait_until("the other had the lock", || free.load(Ordering::SeqCst));
            });
        }
    });
    wait_until("it is blocked", || blocked.load(Ordering::SeqCst));
    release(taken(&locks).await).await;
    free.store(true, Ordering::SeqCst);
    thread.join().expect("no panic");
}

/// The manager's thread passes a grant on, whether the waiter is left unpolled or dropped. The test
/// makes the grant itself, without an expiry, so that only the manager can free the lock.
#[tokio::test]
async fn blocked_runtime_lets_no_grant_run_out() {
    let store = TestStore::redis();
    let server = store.server().expect("it is one");
    let locks = store.manager().await;
    for is_dropped in [false, true] {
        server.cli(&["SET", "room", "cl2:elsewhere.1.2:3", "EX", "3600"]);
        let mut waiter = Some(acquiring(&locks, LONG));
        waiter.iter_mut().for_each(assert_pending);
        // Each of these waits blocks the only thread of the runtime.
        wait_until_listed(server, 1).await;
        let token = listed(server).remove(0);
        server.cli(&["SET", "room", &token]);
        server.cli(&["ZREM", "room:{room}:waiting", &token]);
        server.cli(&["PUBLISH", inbox(&token), &format!("grant {token} room")]);
        drop(waiter.take_if(|_| is_dropped));
        wait_until_clean(server).await;
        if let Some(waiter) = waiter {
            comes_back(waiter, &locks).await;
        }
    }
    wait_until_idle(&locks).await;
}

/// Blocks the manager's thread, the first time that the thread wakes it.
struct Brake {
    is_held: AtomicBool,
    go_on: Barrier,
}

impl Wake for Brake {
    fn wake(self: Arc<Self>) {
        let is_driver = std::thread::current().name() == Some("cache-lock");
        if is_driver && !self.is_held.swap(true, Ordering::SeqCst) {
            self.go_on.wait();
        }
    }
}

/// Runs `meanwhile` while the manager's thread is blocked, in the waker of a wait for another key.
async fn without_driver<T>(locks: &LockManager, meanwhile: impl Future<Output = T>) -> T {
    let brake = Arc::new(Brake { is_held: AtomicBool::new(false), go_on: Barrier::new(2) });
    let waker = Waker::from(Arc::clone(&brake));
    let hall = locks.acquire("hall", &LONG).await.expect("it is free");
    let options = LONG.timeout(Duration::from_millis(20));
    while !brake.is_held.load(Ordering::SeqCst) {
        let mut waiter = Box::pin(locks.acquire("hall", &options));
        let _ = waiter.as_mut().poll(&mut Context::from_waker(&waker));
        sleep(Duration::from_millis(50)).await;
    }
    let outcome = meanwhile.await;
    brake.go_on.wait();
    release(hall).await;
    outcome
}

/// G6. The manager's thread is blocked, so it does not claim the grant.
#[tokio::test]
async fn timeout_holds_while_a_grant_is_unclaimed() {
    const TIMEOUT: Duration = Duration::from_millis(300);
    let store = TestStore::redis();
    let (holder, locks) = (store.manager().await, store.manager().await);
    // A manager that retains has an inbox.
    guarded(retain(&locks)).await;
    let guard = taken(&holder).await;
    let late_poll = async {
        let mut waiter = acquiring(&locks, LONG.timeout(TIMEOUT));
        assert_pending(&mut waiter);
        wait_until_listed(store.server().expect("it is one"), 1).await;
        release(guard).await;
        // Also sleep past the attempt timeout, for which a waiter may wait for its first response.
        std::thread::sleep(TIMEOUT + SECOND);
        waiter.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    };
    let outcome = guarded(without_driver(&locks, late_poll)).await;
    assert_matches!(outcome, Poll::Ready(Err(_)));
}
