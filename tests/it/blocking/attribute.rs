//! The attribute on a plain `fn`.

use std::{
    assert_matches,
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cache_lock::{LockError, LockManager, cache_lock};
use test_support::{Direction, Fault, LONG_LEASE, Proxy, RedisServer, wait_until};

use crate::common::store::{ONCE, PATIENT, TestStore, on_each_store_outside_of_tokio, records};

on_each_store_outside_of_tokio!(
    plain_function_runs_under_lock,
    arguments_are_dropped_under_lock,
    lock_is_released_as_attribute_specifies,
    body_runs_to_its_end_without_lease,
);

/// Whether another process would find the lock taken.
fn is_held(store: &TestStore, key: &'static str) -> bool {
    let there = store.cold_manager(LockManager::builder().expire(LONG_LEASE)).blocking();
    there.try_acquire(key, &ONCE).expect("a reply").is_none()
}

#[cache_lock(prefix = "job", key = "{id}", bind = lock)]
fn guarded(id: u64, store: &TestStore) -> Result<i64, LockError> {
    assert!(is_held(store, "job:7"));
    lock.extend(Duration::from_hours(1))?;
    Ok(lock.token().as_i64())
}

fn plain_function_runs_under_lock(store: TestStore) {
    let manager = store.cold_manager(LockManager::builder().expire(LONG_LEASE));
    let locks = manager.blocking();
    let first = locks.scope(|| guarded(7, &store)).expect("it is free");
    assert_eq!(store.records(), 0);
    assert!(locks.scope(|| guarded(7, &store)).expect("it is free") > first);

    let there = store.cold_manager(LockManager::builder().expire(LONG_LEASE)).blocking();
    let guard = there.acquire("job:7", &PATIENT).expect("it is free");
    let called = Cell::new(false);
    assert_eq!(locks.scope(|| hasty(7, &called)), "busy");
    assert_eq!(locks.scope(|| skipped(7, &called)).expect("no failure"), None);
    assert!(!called.get(), "there was no lock");
    guard.release().expect("a reply");
    assert_eq!(locks.scope(|| hasty(7, &called)), "done");
    assert_eq!(locks.scope(|| skipped(7, &called)).expect("no failure"), Some(7));
}

#[cache_lock(prefix = "job", key = "{id}", timeout = 0, or_else = refused)]
fn hasty(id: u64, called: &Cell<bool>) -> &'static str {
    called.set(true);
    "done"
}

fn refused(error: LockError) -> &'static str {
    if error.is_contended() { "busy" } else { "failed" }
}

#[cache_lock(prefix = "job", key = "{id}", skip_if_locked)]
fn skipped(id: u64, called: &Cell<bool>) -> Result<Option<u64>, LockError> {
    called.set(true);
    Ok(Some(id))
}

/// When dropped, records how many locks are held.
struct Witness(Arc<TestStore>, Arc<AtomicUsize>);

impl Drop for Witness {
    fn drop(&mut self) {
        self.1.fetch_add(self.0.records(), Ordering::SeqCst);
    }
}

#[cache_lock(prefix = "job", with = locks)]
fn owner(
    used: Witness,
    _unused: Witness,
    _: Witness,
    (part, _): (Witness, Witness),
    panics: bool,
    locks: &LockManager,
) -> Result<(), LockError> {
    let _ = (&used, &part);
    assert!(!panics, "on purpose");
    Ok(())
}

fn arguments_are_dropped_under_lock(store: TestStore) {
    let store = Arc::new(store);
    let locks = store.cold_manager(LockManager::builder().expire(LONG_LEASE));
    for panics in [false, true] {
        let held = Arc::new(AtomicUsize::new(0));
        let witness = || Witness(Arc::clone(&store), Arc::clone(&held));
        let call =
            || owner(witness(), witness(), witness(), (witness(), witness()), panics, &locks);
        let ended = std::thread::scope(|scope| scope.spawn(call).join());
        assert_eq!(ended.is_err(), panics);
        assert_eq!(held.load(Ordering::SeqCst), 5, "each has seen the lock");
        wait_until("it is released", || store.records() == 0);
    }
}

#[cache_lock(prefix = "job", with = locks, release = "background")]
fn in_the_background(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", with = locks, retain = "1s")]
fn retained(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", with = locks, when = *wanted, bind = lock)]
fn wanted(wanted: &bool, locks: &LockManager) -> Result<bool, LockError> {
    Ok(lock.is_some_and(|lock| !lock.is_lost()))
}

fn lock_is_released_as_attribute_specifies(store: TestStore) {
    let locks = store.cold_manager(LockManager::builder().expire(LONG_LEASE));
    in_the_background(&locks).expect("it is free");
    wait_until("it is released", || store.records() == 0);
    for condition in [false, true] {
        assert_eq!(wanted(&condition, &locks).expect("it is free"), condition);
        assert_eq!(store.records(), 0);
    }
    // These stores retain no lease.
    if !store.is_in_memory() && !store.is_quorum() {
        wait_until("a retained lease is reused", || {
            retained(&locks).expect("it is free or ours");
            locks.stats().reused > 0
        });
    }
    locks.blocking().shutdown().expect("the thread may block");
    assert_eq!(store.records(), 0);
}

#[cache_lock(prefix = "job", expire = "1h", with = locks)]
fn waits_for_release(locks: &LockManager, proxy: &Proxy) -> Result<(), LockError> {
    proxy.set(Direction::Replies, Fault::Hold);
    Ok(())
}

#[cache_lock(prefix = "job", expire = "1h", with = locks, release = "background")]
fn leaves_release(locks: &LockManager, proxy: &Proxy) -> Result<(), LockError> {
    proxy.set(Direction::Replies, Fault::Hold);
    Ok(())
}

#[test]
fn release_is_waited_for_unless_attribute_says_otherwise() {
    let server = RedisServer::start();
    let proxy = Proxy::start(server.port());
    let builder = LockManager::builder().attempt_timeout(Duration::from_mins(1));
    let locks = builder.connect_lazy(&server.url_through(proxy.port())).expect("the URL is fine");
    // Load the scripts, so that a release takes a single request.
    locks.blocking().run("warm", &PATIENT, |_| ()).expect("it is free");

    leaves_release(&locks, &proxy).expect("it is free");
    proxy.pass();
    wait_until("it is released", || records(&server) == 0);

    std::thread::scope(|scope| {
        let call = scope.spawn(|| waits_for_release(&locks, &proxy));
        wait_until("it is acquired", || locks.stats().acquired == 3);
        wait_until("it is released", || records(&server) == 0);
        assert!(!call.is_finished(), "the reply is held back");
        proxy.pass();
        call.join().expect("no panic").expect("it is free");
    });
}

#[cache_lock(prefix = "job", expire = "100ms", renew = false, with = locks, on_lost = "finish")]
fn late(locks: &LockManager, store: &TestStore) -> Result<&'static str, LockError> {
    wait_until("the lease ends", || !is_held(store, "job"));
    Ok("done")
}

fn body_runs_to_its_end_without_lease(store: TestStore) {
    let locks = store.cold_manager(LockManager::builder().expire(LONG_LEASE));
    assert_eq!(late(&locks, &store).expect("the value of the body"), "done");
    assert_eq!(locks.stats().lost, 1);
}

#[tokio::test]
async fn plain_function_is_refused_in_task() {
    let store = TestStore::memory();
    let locks = store.manager().await;
    let error = locks.scope(async { guarded(7, &store) }).await.expect_err("it would block");
    assert_matches!(error, LockError::InAsyncCode, "{error}");
}
