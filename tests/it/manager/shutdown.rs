//! The shutdown of a manager.

use std::{
    assert_matches,
    ops::ControlFlow,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use cache_lock::{
    LockError, LockGuard, LockKey, LockManager, LockOptions, LostReason, OnDrop, OnLost, cache_lock,
};
use test_support::{
    Direction, Fault, Proxy, RedisServer, eventually, simulation::ROUND_TRIP, wait_until,
};
use tokio::time::{Instant, sleep};

use crate::common::{
    poll::poll_once,
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{ONCE, PATIENT, TestStore, loss, on_each_store, records, release},
    timing::{ATTEMPT, assert_within, first_script_call, round_trip},
    waiters::wait_until_idle,
};

on_each_store!(
    plain_fn_keeps_its_lock,
    body_that_blocks_keeps_its_lock,
    waiters_are_sent_away,
    nothing_is_acquired_any_more
);

simulated! {
    each_store:
        body_that_runs_is_cancelled,
        body_that_is_to_finish_does,
        term_that_drains_keeps_its_lock,
        body_of_set_that_drains_keeps_its_locks,
        body_that_is_not_polled_loses_its_lock,
        guard_in_use_is_lost,
        shutdown_ends_when_the_last_guard_is_dropped,
        cancelled_shutdown_still_releases_guards;
    alone:
        pending_releases_are_waited_for,
        lease_that_is_being_renewed_is_lost_too,
        lock_that_comes_too_late_is_given_back,
        shutdown_ends_though_server_is_silent;
}

async fn body_that_runs_is_cancelled(store: TestStore) {
    let locks = store.manager().await;
    let started = Arc::new(AtomicBool::new(false));
    let dropped = Arc::new(AtomicBool::new(false));
    let task = tokio::spawn({
        let locks = locks.clone();
        let started = Arc::clone(&started);
        let dropped = Arc::clone(&dropped);
        async move {
            let body = async |_: &LockGuard| {
                let _flag = SetOnDrop(dropped);
                started.store(true, Ordering::SeqCst);
                std::future::pending::<()>().await;
            };
            locks.run("job", &PATIENT.on_drop(OnDrop::Cancel), body).await
        }
    });
    eventually("the body runs", || started.load(Ordering::SeqCst)).await;

    let start = Instant::now();
    locks.shutdown().await;
    assert_within(start.elapsed(), round_trip(&store)..=first_script_call(&store));
    assert_eq!(store.records(), 0);
    assert!(dropped.load(Ordering::SeqCst));

    let error = task.await.expect("no panic").expect_err("cancelled");
    assert_eq!(loss(&error), Some(LostReason::ShutDown));
}

async fn body_that_is_to_finish_does(store: TestStore) {
    let locks = store.manager().await;
    let body = async |lock: &LockGuard| {
        let (reason, ()) = tokio::join!(lock.lost(), async {
            // The shutdown waits up to one attempt for the body to end, which is longer than this
            // timeout.
            let shutdown = locks.shutdown();
            assert!(tokio::time::timeout(ms(100), shutdown).await.is_err());
        });
        reason
    };

    let reason = locks.run("job", &PATIENT.on_lost(OnLost::Finish), body).await;
    assert_eq!(reason.expect("it finishes"), LostReason::ShutDown);
    assert_eq!(store.records(), 0);
}

/// Short, so that a section outlasts it only if it is renewed.
const LEASE: Duration = Duration::from_secs(2);
const DRAINING: LockOptions = PATIENT.expire(LEASE).on_lost(OnLost::Finish);

/// A section that a shutdown cannot stop: it runs until the test ends it.
#[derive(Clone, Default)]
struct Section {
    started: Arc<AtomicBool>,
    signalled: Arc<AtomicBool>,
    may_end: Arc<AtomicBool>,
}

impl Section {
    /// One step of the section. Returns true at its end.
    fn step(&self, is_lost: bool) -> bool {
        self.started.store(true, Ordering::SeqCst);
        self.signalled.store(is_lost, Ordering::SeqCst);
        self.may_end.load(Ordering::SeqCst)
    }

    async fn drain(&self, is_lost: impl Fn() -> bool) {
        while !self.step(is_lost()) {
            sleep(Duration::from_millis(5)).await;
        }
    }

    fn block(&self, lock: &LockGuard) {
        wait_until("the section may end", || self.step(lock.is_lost()));
    }

    /// Shuts down the manager under which the section holds `job:1`, and ends the section
    /// afterwards.
    async fn assert_outlasts_shutdown(&self, here: &LockManager, store: &TestStore) {
        let there = store.manager().await;
        eventually("the section runs", || self.started.load(Ordering::SeqCst)).await;
        here.shutdown().await;
        eventually("the section is signalled", || self.signalled.load(Ordering::SeqCst)).await;
        let second = there.acquire("job:1", &PATIENT.timeout(LEASE + LEASE / 4)).await;
        let is_contended = second.is_err_and(|error| error.is_contended());
        wait_until_idle(&there).await;
        self.may_end.store(true, Ordering::SeqCst);
        assert!(is_contended, "the section still runs");
        wait_until_idle(here).await;
        // The lease would expire during a wait.
        assert_eq!(store.records(), 0, "the lock is released");
    }
}

async fn term_that_drains_keeps_its_lock(store: TestStore) {
    let locks = store.manager().await;
    let section = Section::default();
    let leader = tokio::spawn({
        let locks = locks.clone();
        let section = section.clone();
        let term = async move |lock: &LockGuard| {
            section.drain(|| lock.is_lost()).await;
            ControlFlow::Break(lock.lost().await)
        };
        async move { locks.lead("job:1", &DRAINING, term).await }
    });

    section.assert_outlasts_shutdown(&locks, &store).await;
    assert_eq!(leader.await.expect("no panic").expect("it finishes"), LostReason::ShutDown);
}

#[cache_lock(prefix = "job", key = "1", options = DRAINING, on_lost = "finish", with = locks, bind = lock)]
fn plain_job(locks: &LockManager, section: &Section) -> Result<(), LockError> {
    section.block(lock);
    Ok(())
}

async fn plain_fn_keeps_its_lock(store: TestStore) {
    let (locks, section) = (store.manager().await, Section::default());
    let thread = std::thread::spawn({
        let (locks, section) = (locks.clone(), section.clone());
        move || plain_job(&locks, &section)
    });
    section.assert_outlasts_shutdown(&locks, &store).await;
    thread.join().expect("no panic").expect("it finishes");
}

/// The shutdown cancels the body, but that takes effect only when it next has to wait.
async fn body_that_blocks_keeps_its_lock(store: TestStore) {
    let (locks, section) = (store.manager().await, Section::default());
    let thread = std::thread::spawn({
        let (locks, section) = (locks.clone(), section.clone());
        move || {
            let body = async |lock: &LockGuard| section.block(lock);
            pollster::block_on(locks.run("job:1", &PATIENT.expire(LEASE), body))
        }
    });
    section.assert_outlasts_shutdown(&locks, &store).await;
    thread.join().expect("no panic").expect("it was ready in a poll that began in time");
}

#[cache_lock(prefix = "job", keys = [1, 2], options = DRAINING, with = locks, bind = set)]
async fn both_jobs(locks: LockManager, section: Section) -> Result<(), LockError> {
    section.drain(|| set.is_lost()).await;
    Ok(())
}

async fn body_of_set_that_drains_keeps_its_locks(store: TestStore) {
    let locks = store.manager().await;
    let section = Section::default();
    let task = tokio::spawn(both_jobs(locks.clone(), section.clone()));

    section.assert_outlasts_shutdown(&locks, &store).await;
    task.await.expect("no panic").expect("it finishes");
}

/// Shutdown may release the lock of a parked body, since that body is cancelled before it can
/// resume.
async fn body_that_is_not_polled_loses_its_lock(store: TestStore) {
    let locks = store.manager().await;
    let section = Section::default();
    let body = async |lock: &LockGuard| section.drain(|| lock.is_lost()).await;
    let mut run = pin!(locks.run("job", &PATIENT, body));
    while !section.started.load(Ordering::SeqCst) {
        assert!(poll_once(run.as_mut()).await.is_none());

        sleep(ms(1)).await;
    }

    let start = Instant::now();
    locks.shutdown().await;
    assert_within(start.elapsed(), ATTEMPT..=ATTEMPT + first_script_call(&store));

    let there = store.manager().await;
    release(there.acquire("job", &ONCE).await.expect("it was released")).await;
    assert_eq!(loss(&run.await.expect_err("cancelled")), Some(LostReason::ShutDown));
}

async fn guard_in_use_is_lost(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("free");

    let start = Instant::now();
    locks.shutdown().await;
    assert_within(start.elapsed(), ATTEMPT..=ATTEMPT + first_script_call(&store));
    assert_eq!(store.records(), 0, "it was taken from its holder");
    assert_eq!(guard.lost().await, LostReason::ShutDown);

    let extended = guard.extend(LEASE).await.expect_err("lost");
    assert_eq!(loss(&extended), Some(LostReason::ShutDown));

    drop(guard);
    assert_eq!(locks.in_hand().leases, 0);
}

async fn shutdown_ends_when_the_last_guard_is_dropped(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    let holder = async {
        guard.lost().await;
        sleep(ms(100)).await;
        drop(guard);
    };

    let start = Instant::now();
    tokio::join!(locks.shutdown(), holder);

    assert_within(start.elapsed(), ms(100)..=ms(100) + first_script_call(&store));
    assert_eq!(store.records(), 0);
}

async fn cancelled_shutdown_still_releases_guards(store: TestStore) {
    let locks = store.manager().await;
    let _guard = locks.acquire("job", &PATIENT).await.expect("free");
    assert!(poll_once(pin!(locks.shutdown())).await.is_none());

    sleep(ATTEMPT - ms(1)).await;
    assert_eq!(store.records(), 1, "the holder has one attempt to drop its guard");

    sleep(ms(2) + first_script_call(&store)).await;
    assert_eq!(store.records(), 0);
}

async fn waiters_are_sent_away(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = there.acquire("job", &PATIENT).await.expect("free");
    let waiter = here.acquire("job", &PATIENT);
    let (waited, ()) = tokio::join!(waiter, async {
        // Timers run only while a release waits for its next try.
        while here.in_hand().timers == 0 {
            tokio::task::yield_now().await;
        }
        here.shutdown().await;
    });
    assert_matches!(waited, Err(LockError::ShutDown));
    assert!(!guard.is_lost());
}

async fn nothing_is_acquired_any_more(store: TestStore) {
    let locks = store.manager().await;
    locks.clone().shutdown().await;
    let acquired = locks.acquire("job", &PATIENT).await;
    assert_matches!(acquired, Err(LockError::ShutDown));
    let tried = locks.try_acquire("job", &PATIENT).await;
    assert_matches!(tried, Err(LockError::ShutDown));
    locks.shutdown().await;
    assert_eq!(store.records(), 0);
}

async fn pending_releases_are_waited_for() {
    let (server, proxy, locks) = behind_proxy().await;
    let mut guards = Vec::new();
    for number in 0..20 {
        let key = LockKey::new("room").part(number);
        guards.push(locks.acquire(key, &PATIENT).await.expect("free"));
    }

    proxy.set(Direction::Requests, Fault::Hold);
    drop(guards);
    let mut shutdown = Box::pin(locks.shutdown());
    let early = tokio::time::timeout(ms(200), &mut shutdown).await;
    assert!(early.is_err(), "the server has not received anything yet");

    let start = Instant::now();
    proxy.pass();
    shutdown.await;
    // The script has to be loaded.
    assert_within(start.elapsed(), ROUND_TRIP..=2 * ROUND_TRIP);
    assert_eq!(records(&server), 0);
}

/// A lease counts as held while its renewal is in flight.
async fn lease_that_is_being_renewed_is_lost_too() {
    let (server, proxy, locks) = behind_proxy().await;
    let options = PATIENT.expire(Duration::from_secs(10));
    let guard = locks.acquire("job", &options).await.expect("free");
    eventually("the acquisition has ended", || locks.in_hand().tasks == 0).await;

    proxy.set(Direction::Replies, Fault::Hold);
    eventually("the renewal is under way", || locks.in_hand().tasks > 0).await;

    let (reason, ()) = tokio::join!(guard.lost(), async {
        let shutdown = locks.shutdown();
        tokio::pin!(shutdown);
        let early = tokio::time::timeout(ms(100), &mut shutdown).await;
        assert!(early.is_err(), "the guard is still in use");

        proxy.pass();
        shutdown.await;
    });
    assert_eq!(reason, LostReason::ShutDown);
    assert_eq!(records(&server), 0, "it was taken from its holder");
}

/// A response that arrives after the shutdown is discarded, and the lock that it granted is
/// released.
async fn lock_that_comes_too_late_is_given_back() {
    let (server, proxy, locks) = behind_proxy().await;
    // Open a connection and load the script.
    drop(locks.acquire("other", &PATIENT).await.expect("free"));
    wait_until_idle(&locks).await;

    proxy.set(Direction::Replies, Fault::Hold);
    let task = tokio::spawn({
        let locks = locks.clone();
        async move { locks.try_acquire("job", &PATIENT).await }
    });
    eventually("it is granted", || records(&server) == 1).await;

    let mut shutdown = Box::pin(locks.shutdown());
    let early = tokio::time::timeout(ms(200), &mut shutdown).await;
    assert!(early.is_err(), "the acquisition is still under way");

    let start = Instant::now();
    proxy.pass();
    shutdown.await;
    assert_eq!(start.elapsed(), ROUND_TRIP);
    assert_eq!(records(&server), 0, "it is given back");

    let acquired = task.await.expect("no panic");
    assert_matches!(acquired, Err(LockError::ShutDown));
}

async fn shutdown_ends_though_server_is_silent() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("the server is there");
    let held = locks.acquire("held", &PATIENT).await.expect("free");
    let dropped = locks.acquire("dropped", &PATIENT).await.expect("free");

    let start = Instant::now();
    server.stop();
    drop(dropped);
    locks.shutdown().await;
    assert_eq!(start.elapsed(), 3 * ATTEMPT);
    assert_eq!(held.lost().await, LostReason::ShutDown);
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_shutdown_nothing_is_sent() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let url = server.url_through(proxy.port());
    for used in [false, true] {
        let locks = LockManager::builder().connect_lazy(&url).expect("a URL");
        if used {
            let guard = locks.acquire("job", &PATIENT).await.expect("it is free");
            guard.release().await.expect("the server responds");
        }
        locks.shutdown().await;
        let before = (proxy.accepted(), proxy.commands());
        let error = locks.acquire("job", &PATIENT).await.expect_err("it has ended");
        assert_matches!(error, LockError::ShutDown, "{error}");
        wait_until("nothing is in hand", || locks.in_hand().tasks == 0);
        assert_eq!((proxy.accepted(), proxy.commands()), before);
    }
}
