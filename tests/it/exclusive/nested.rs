//! A body that requests a lock that it already holds would wait for itself.

use std::{assert_matches, panic::AssertUnwindSafe};

use cache_lock::{LockError, LockGuard, LockManager};
use tokio::{task::JoinSet, time::sleep};

use crate::common::{
    log::Log,
    simulated::{ms, simulated},
    store::{PATIENT, TestStore, on_each_store},
};

simulated! {
    each_store:
        siblings_are_not_nested,
        body_that_was_dropped_encloses_nothing;
}

on_each_store!(
    same_lock_inside_of_its_body_is_error,
    opposite_orders_panic_in_strict_manager,
    nesting_against_the_order_of_sets_panics_in_strict_manager,
    lock_of_another_kind_inside_of_body_is_none,
    spawned_task_is_not_nested,
    guard_alone_encloses_nothing,
    body_that_panicked_encloses_nothing,
);

async fn nested(locks: &LockManager, key: &str) -> bool {
    match locks.try_acquire(key, &PATIENT).await {
        Ok(_) => false,
        Err(LockError::Nested { key: nested, .. }) => {
            assert_eq!(nested.as_str(), key);
            true
        }
        Err(error) => panic!("{error}"),
    }
}

async fn same_lock_inside_of_its_body_is_error(store: TestStore) {
    let locks = store.manager().await;
    let inner = async |_: &LockGuard| {
        assert!(nested(&locks, "inner").await, "the innermost");
        assert!(nested(&locks, "outer").await, "and those around it");
        tokio::task::yield_now().await;
        assert!(nested(&locks, "outer").await, "after an await, too");
    };
    let outer = async |_: &LockGuard| {
        assert!(!nested(&locks, "inner").await);
        locks.run("inner", &PATIENT, inner).await.expect("another key");
        assert!(!nested(&locks, "inner").await, "that body has ended");
        assert!(nested(&locks, "outer").await);
    };
    locks.run("outer", &PATIENT, outer).await.expect("free");
    assert!(!nested(&locks, "outer").await);
}

async fn opposite_orders_panic_in_strict_manager(store: TestStore) {
    let locks = store.build(LockManager::builder().strict()).await;
    let both = async |outer: &str, inner: &str| {
        let body = async |_: &LockGuard| locks.run(inner.to_owned(), &PATIENT, async |_| ()).await;
        locks.run(outer.to_owned(), &PATIENT, body).await.expect("free").expect("free");
    };
    both("cart:1", "user:1").await;
    both("cart:2", "user:2").await;
    let set = async |_: &LockGuard| locks.acquire_all(["cart:3"], &PATIENT).await.map(drop);
    let of_set = catch_unwind(AssertUnwindSafe(locks.run("user:3", &PATIENT, set))).await;
    assert!(of_set.is_err(), "a set is checked as well");
    let panic = catch_unwind(AssertUnwindSafe(both("user:1", "cart:1"))).await;
    let panic = panic.expect_err("the orders are opposite");
    let message = panic.downcast_ref::<String>().expect("it has a message");
    assert!(message.contains("`cart:1` is acquired inside `user:1`"), "{message}");
}

/// A set of 9 and 10 locks `account:10` first, so it deadlocks with a body that holds `account:9`.
async fn nesting_against_the_order_of_sets_panics_in_strict_manager(store: TestStore) {
    let nest = async |locks: &LockManager, outer: &str, inner: &str| {
        let body = async |_: &LockGuard| locks.run(inner, &PATIENT, async |_| ()).await;
        locks.run(outer, &PATIENT, body).await.expect("free").expect("free");
    };
    let set = async |locks: &LockManager| {
        let set = locks.acquire_all(["account:9", "account:10"], &PATIENT).await;
        set.expect("free").release().await.expect("no failure");
    };

    let locks = store.build(LockManager::builder().strict()).await;
    set(&locks).await;
    nest(&locks, "account:1", "account:2").await;
    nest(&locks, "account:10", "account:9").await;
    let panic = catch_unwind(AssertUnwindSafe(nest(&locks, "account:9", "account:10"))).await;
    let panic = panic.expect_err("a set has the opposite order");
    let message = panic.downcast_ref::<String>().expect("it has a message");
    assert!(message.contains("string order"), "{message}");

    let locks = store.build(LockManager::builder().strict()).await;
    nest(&locks, "account:9", "account:10").await;
    catch_unwind(AssertUnwindSafe(set(&locks))).await.expect_err("the set may come second");
}

async fn lock_of_another_kind_inside_of_body_is_none(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let elsewhere = LockManager::in_memory();
    let body = async |_: &LockGuard| {
        assert!(!nested(&here, "other").await);
        // The other manager does not know the holder, so it sees ordinary contention, as another
        // process would.
        assert!(!nested(&there, "job").await);
        assert!(elsewhere.try_acquire("job", &PATIENT).await.expect("no failure").is_some());
    };
    here.run("job", &PATIENT, body).await.expect("free");
}

/// Two branches of one task take the lock in turn, although their polls are interleaved.
async fn siblings_are_not_nested(store: TestStore) {
    let locks = store.manager().await;
    let section = async || {
        let body = async |_: &LockGuard| sleep(ms(5)).await;

        locks.run("job", &PATIENT, body).await
    };
    let (first, second, third) = tokio::join!(section(), section(), section());
    assert!(first.is_ok() && second.is_ok() && third.is_ok(), "{first:?} {second:?} {third:?}");
}

async fn spawned_task_is_not_nested(store: TestStore) {
    let locks = store.manager().await;
    let body = async |_: &LockGuard| {
        let mut tasks = JoinSet::new();
        let own = locks.clone();
        tasks.spawn(
            async move { own.try_acquire("job", &PATIENT).await.map(|guard| guard.is_none()) },
        );
        tasks.join_next().await
    };
    let busy = locks.run("job", &PATIENT, body).await.expect("free");
    assert_matches!(busy, Some(Ok(Ok(true))));
}

async fn guard_alone_encloses_nothing(store: TestStore) {
    let locks = store.manager().await;
    let _guard = locks.acquire("job", &PATIENT).await.expect("free");
    assert!(!nested(&locks, "job").await, "it is busy: another task may drop the guard");
}

async fn body_that_panicked_encloses_nothing(store: TestStore) {
    let locks = store.manager().await;
    let body = async |_: &LockGuard| {
        let inner = async |_: &LockGuard| panic!("on purpose");
        let inner = AssertUnwindSafe(locks.run("inner", &PATIENT, inner));
        let caught = catch_unwind(inner).await;
        assert!(caught.is_err());
        assert!(nested(&locks, "outer").await, "this one goes on");
        drop(locks.acquire("inner", &PATIENT).await.expect("not nested; released by its drop"));
    };
    locks.run("outer", &PATIENT, body).await.expect("free");
    assert!(!nested(&locks, "outer").await);
}

async fn body_that_was_dropped_encloses_nothing(store: TestStore) {
    let locks = store.manager().await;
    let body = async |_: &LockGuard| std::future::pending::<()>().await;
    let run = locks.run("job", &PATIENT, body);
    assert!(tokio::time::timeout(ms(50), run).await.is_err());

    drop(locks.acquire("job", &PATIENT).await.expect("not nested; released by its drop"));
}

/// Polls a future and catches its panic, in the same task.
async fn catch_unwind<F: Future>(future: AssertUnwindSafe<F>) -> std::thread::Result<F::Output> {
    let mut future = Box::pin(future.0);
    std::future::poll_fn(move |context| {
        let poll = AssertUnwindSafe(|| future.as_mut().poll(context));
        match std::panic::catch_unwind(poll) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => std::task::Poll::Ready(Err(panic)),
        }
    })
    .await
}

#[cfg(feature = "heavy")]
#[tokio::test]
async fn full_table_of_lock_orders_is_logged_once() {
    let (log, locks) = (Log::record(), LockManager::in_memory());
    for user in 0..1100 {
        let body = async |_: &LockGuard| locks.run("job", &PATIENT, async |_| ()).await;
        locks.run(format!("user:{user}:day"), &PATIENT, body).await.expect("free").expect("free");
    }
    let here = std::thread::current().id();
    let warned =
        log.matching(|record| record.thread == here && record.message().contains("is full"));
    assert_eq!(warned.len(), 1);
}
