//! Locks without a fencing token. They are as safe as fenced locks, and acquiring a free one takes
//! one plain command.

use std::{
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};

use cache_lock::{BackendErrorKind, LockError, LockManager, LockOptions, cache_lock};
use test_support::{Direction, Fault, RedisServer};
use tokio::time::Instant;

use crate::common::{
    proxied::behind_proxy,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, guarded, on_each_store},
    timing::ATTEMPT,
    waiters::{wait_until_clean, wait_until_idle, wait_until_listed},
};

simulated! {
    alone:
        free_lock_costs_one_plain_command_and_one_script,
        lock_that_is_taken_is_waited_for_in_list,
        plain_command_without_reply_is_taken_back;
}

on_each_store!(
    sections_of_both_kinds_exclude_each_other,
    caller_that_needs_fencing_token_gets_one,
    unfenced_lock_is_held_extended_and_lost_like_others,
);

/// A lease that never expires during a test.
const HOUR: LockOptions = PATIENT.expire(Duration::from_hours(1));

async fn sections_of_both_kinds_exclude_each_other(store: TestStore) {
    let managers = [store.manager().await, store.manager().await];
    let (inside, last) = (AtomicBool::new(false), AtomicI64::new(0));
    let enter = || assert!(!inside.swap(true, Ordering::SeqCst), "two sections at once");
    let leave = || inside.store(false, Ordering::SeqCst);
    let section = async |number: usize| {
        let locks = &managers[number % 2];
        if number.is_multiple_of(3) {
            let guard = locks.acquire("room", &PATIENT).await.expect("its turn comes");
            enter();
            let before = last.swap(guard.token().as_i64(), Ordering::SeqCst);
            assert!(guard.token().as_i64() > before, "{:?} after {before}", guard.token());
            tokio::task::yield_now().await;
            leave();
            guard.release().await.expect("the server responds");
        } else {
            let guard = locks.acquire_unfenced("room", &PATIENT).await.expect("its turn comes");
            enter();
            tokio::task::yield_now().await;
            leave();
            guard.release().await.expect("the server responds");
        }
    };
    let many = async |from: usize| {
        for number in 0..40 {
            section(from + number).await;
        }
    };
    tokio::join!(many(0), many(1), many(2), many(3), many(4), many(5));
    assert!(last.load(Ordering::SeqCst) > 0);
    assert_eq!(store.records(), 0);
}

/// A fenced caller gets the lock from an unfenced holder in the same process.
async fn caller_that_needs_fencing_token_gets_one(store: TestStore) {
    let locks = store.manager().await;
    let mut last = 0;
    for _ in 0..10 {
        let holder = locks.acquire_unfenced("room", &HOUR).await.expect("it is free");
        let (fenced, ()) = tokio::join!(locks.acquire("room", &HOUR), async {
            tokio::task::yield_now().await;
            holder.release().await.expect("the server responds");
        });
        let fenced = fenced.expect("it is passed on");
        assert!(fenced.token().as_i64() > last);
        last = fenced.token().as_i64();
        // And the other way round.
        let (unfenced, ()) = tokio::join!(locks.acquire_unfenced("room", &HOUR), async {
            tokio::task::yield_now().await;
            fenced.release().await.expect("the server responds");
        });
        unfenced.expect("it is passed on").release().await.expect("the server responds");
    }
    assert_eq!(store.records(), 0);
}

async fn unfenced_lock_is_held_extended_and_lost_like_others(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let guard = here.acquire_unfenced("room", &PATIENT).await.expect("it is free");
    guard.extend(Duration::from_hours(1)).await.expect("the server responds");
    assert!(guard.remaining() > Duration::from_mins(50) && !guard.is_lost());
    let once = PATIENT.timeout(Duration::ZERO);
    let error = there.acquire_unfenced("room", &once).await.expect_err("it is held");
    assert!(error.is_contended(), "{error}");
    here.shutdown().await;
    assert!(guard.is_lost());
    drop(there.acquire_unfenced("room", &PATIENT).await.expect("it is free"));
}

/// How many plain `SET`s, scripts and `TIME` calls a server has executed.
fn cost(server: &RedisServer) -> [u64; 3] {
    [server.calls("set"), server.calls("evalsha") + server.calls("eval"), server.calls("time")]
}

async fn cycle(locks: &LockManager) {
    let guard = locks.acquire_unfenced("room", &HOUR).await.expect("it is free");
    guard.release().await.expect("the server responds");
}

async fn free_lock_costs_one_plain_command_and_one_script() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");

    cycle(&locks).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    cycle(&locks).await;
    assert_eq!(cost(&server), [1, 1, 0]);
    assert_eq!(server.cli(&["DBSIZE"]), "0", "no number is kept");
}

/// The script that joins the list follows the plain command. The next acquisition is a plain
/// command again.
async fn lock_that_is_taken_is_waited_for_in_list() {
    let server = RedisServer::start();
    let connect = async || LockManager::connect(&server.url()).await.expect("it runs");
    let locks = connect().await;
    let other = connect().await;
    let holder = other.acquire("room", &HOUR).await.expect("it is free");
    let waiter = tokio::spawn({
        let locks = locks.clone();

        async move { locks.acquire_unfenced("room", &HOUR).await }
    });
    wait_until_listed(&server, 1).await;

    holder.release().await.expect("the server responds");
    let guard = waiter.await.expect("no panic").expect("it is handed over");
    guard.release().await.expect("the server responds");

    for locks in [&locks, &other] {
        // The inbox runs a script when it opens.
        assert!(locks.receives_pushes().await.expect("the server responds"));
        wait_until_idle(locks).await;
    }

    server.cli(&["CONFIG", "RESETSTAT"]);
    cycle(&locks).await;
    assert_eq!(cost(&server), [1, 1, 0]);
}

#[cache_lock(prefix = "room", with = locks)]
async fn without_guard(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "room", with = locks, bind = lock)]
async fn with_guard(locks: &LockManager) -> Result<i64, LockError> {
    Ok(lock.token().as_i64())
}

#[tokio::test(flavor = "multi_thread")]
async fn attribute_takes_fencing_token_where_its_body_can_read_it() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    guarded(without_guard(&locks)).await.expect("it is free");
    assert_eq!(server.cli(&["DBSIZE"]), "0");
    let token = guarded(with_guard(&locks)).await.expect("it is free");
    assert_eq!(server.cli(&["GET", "room:{room}:fence"]), token.to_string());
}

async fn plain_command_without_reply_is_taken_back() {
    let (server, proxy, locks) = behind_proxy().await;
    cycle(&locks).await;
    let executed = server.calls("set");

    proxy.set(Direction::Replies, Fault::Hold);
    let start = Instant::now();
    let error = locks
        .acquire_unfenced("room", &HOUR.timeout(ms(100)))
        .await
        .expect_err("there is no reply");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Timeout, "{error}");
    assert_eq!(start.elapsed(), ATTEMPT);
    assert_eq!(server.calls("set"), executed + 1);

    proxy.pass();
    wait_until_idle(&locks).await;
    wait_until_clean(&server).await;
}

/// Such a user could not release the lock, since a release reads the record.
#[tokio::test(flavor = "multi_thread")]
async fn user_without_get_takes_no_lock() {
    let rules = "resetchannels &cl2:* ~room* +@all -get";
    let server = RedisServer::builder().user("app", "word", rules).start();
    let locks = LockManager::connect(&server.url_of_user("app")).await.expect("the user is let in");
    let error = guarded(locks.acquire_unfenced("room", &HOUR)).await.expect_err("it is forbidden");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::Denied, "{error}");
    assert_eq!(server.cli(&["EXISTS", "room"]), "0");
}

#[tokio::test(flavor = "multi_thread")]
async fn record_that_is_no_lock_is_named() {
    let server = RedisServer::start();
    let locks = LockManager::connect(&server.url()).await.expect("it runs");
    server.cli(&["RPUSH", "room", "a"]);
    let error = guarded(locks.acquire_unfenced("room", &HOUR)).await.expect_err("it is a list");
    let LockError::Backend { source, .. } = &error else { panic!("{error:?}") };
    assert_eq!(source.kind(), BackendErrorKind::ForeignRecord, "{error}");
    assert_eq!(server.cli(&["LLEN", "room"]), "1");
}
