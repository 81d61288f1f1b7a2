//! G6: a future that is dropped at any of its polls leaves nothing behind.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    task::Poll,
    time::Duration,
};

use cache_lock::{LockGuard, LockManager, LockOptions, ReleaseOutcome};
use test_support::eventually;

use crate::common::{
    simulated::{ms, simulated},
    store::{TestStore, on_each_store},
    timing::warm_manager,
    waiters::wait_until_idle,
};

simulated! {
    each_store:
        cancelled_acquire_of_held_lock_leaves_nothing;
}

on_each_store! {
    cancelled_acquire_of_free_lock_leaves_nothing,
    cancelled_acquire_of_released_lock_leaves_nothing,
    cancelled_release_leaves_nothing,
    cancelled_acquire_of_several_locks_leaves_nothing,
    cancelled_release_of_several_locks_leaves_nothing,
    cancelled_extend_leaves_nothing,
    cancelled_lost_leaves_nothing,
    #[cfg(feature = "heavy")] cancelled_run_with_body_that_ends_leaves_nothing,
    cancelled_run_with_body_that_never_ends_leaves_nothing;
    without_quorum:
    cancelled_adoption_leaves_nothing,
}

/// Longer than any test, so a record that disappears was released and did not expire.
const HOUR: Duration = Duration::from_hours(1);
const OPTIONS: LockOptions = LockOptions::new().expire(HOUR).timeout(HOUR);

/// More polls than any uncontended call here needs.
const ENOUGH: usize = 1000;

/// Where a future is dropped.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// Right after a poll that was pending.
    After(usize),
    /// Just before the next poll: the future has been woken, but has not seen the result.
    BeforeNext(usize),
}

/// Polls a future as often as `cut` says. Returns its output if it was ready by then.
async fn polled<F: Future>(cut: Cut, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut polls = 0;
    poll_fn(|context| {
        if matches!(cut, Cut::BeforeNext(limit) if polls == limit) {
            return Poll::Ready(None);
        }
        polls += 1;
        match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending if matches!(cut, Cut::After(limit) if polls == limit) => {
                Poll::Ready(None)
            }
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

/// Runs `round` with a cut at each poll in turn, until it reports that the call completed.
async fn at_every_poll(mut round: impl AsyncFnMut(Cut) -> bool) {
    for cut in [Cut::After, Cut::BeforeNext] {
        let mut polls = 1;
        while !round(cut(polls)).await {
            polls += 1;
            assert!(polls < ENOUGH, "the call never ends");
        }
    }
}

/// Asserts that nothing is left behind, and that the lock can be acquired.
async fn assert_clean(store: &TestStore, locks: &LockManager, what: impl std::fmt::Debug) {
    eventually(&format!("no record is left: {what:?}"), || store.records() == 0).await;
    wait_until_idle(locks).await;

    let guard = locks.try_acquire("room", &OPTIONS).await;
    let guard = guard.unwrap_or_else(|error| panic!("{what:?}: {error}"));
    let guard = guard.unwrap_or_else(|| panic!("{what:?}: the lock is held"));
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released), "{what:?}");
}

/// Nothing here tests a slow server, so a busy machine must not look like one.
fn cold(store: &TestStore) -> LockManager {
    store.cold_manager(LockManager::builder().attempt_timeout(Duration::from_secs(30)))
}

async fn warm(store: &TestStore) -> LockManager {
    let locks = cold(store);
    let guard = locks.acquire("warm", &OPTIONS).await.expect("it is free");
    guard.release().await.expect("the store responds");
    locks
}

async fn held(locks: &LockManager) -> LockGuard {
    locks.acquire("room", &OPTIONS).await.expect("it is free")
}

async fn cancelled_acquire_of_free_lock_leaves_nothing(store: TestStore) {
    let warmed = warm(&store).await;
    for is_cold in [true, false] {
        at_every_poll(async |cut| {
            let locks = if is_cold { cold(&store) } else { warmed.clone() };
            let guard = polled(cut, locks.acquire("room", &OPTIONS)).await;
            let done = guard.is_some();
            drop(guard);
            assert_clean(&store, &locks, (is_cold, cut)).await;
            done
        })
        .await;
    }
}

async fn cancelled_acquire_of_held_lock_leaves_nothing(store: TestStore) {
    let locks = warm_manager(&store).await;
    let holder = warm_manager(&store).await;
    let guard = held(&holder).await;

    for polls in 1..6 {
        for cut in [Cut::After(polls), Cut::BeforeNext(polls)] {
            // A waiter that is never woken may not reach the cut. The timeout then ends the wait.
            let waiting = polled(cut, locks.acquire("room", &OPTIONS));
            let waited = tokio::time::timeout(ms(20), waiting).await;
            assert!(waited.is_err() || matches!(waited, Ok(None)));
            wait_until_idle(&locks).await;
        }
    }
    assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released), "the lock is ours");
    assert_clean(&store, &locks, "after the holder").await;
}

/// The holder releases while the other waits, so that some of the cuts fall on the hand-over.
async fn cancelled_acquire_of_released_lock_leaves_nothing(store: TestStore) {
    let (locks, holder) = (warm(&store).await, warm(&store).await);
    at_every_poll(async |cut| {
        let guard = held(&holder).await;
        let release = tokio::spawn(guard.release());
        let acquired = polled(cut, locks.acquire("room", &OPTIONS)).await;
        let released = release.await.expect("it does not panic").expect("the store responds");
        assert_eq!(released, ReleaseOutcome::Released);
        let done = acquired.is_some();
        drop(acquired);
        assert_clean(&store, &locks, cut).await;
        done
    })
    .await;
}

async fn cancelled_release_leaves_nothing(store: TestStore) {
    let locks = warm(&store).await;
    at_every_poll(async |cut| {
        let released = polled(cut, held(&locks).await.release()).await;
        assert_clean(&store, &locks, cut).await;
        released.is_some()
    })
    .await;
}

async fn cancelled_adoption_leaves_nothing(store: TestStore) {
    let (giver, locks) = (warm(&store).await, warm(&store).await);
    at_every_poll(async |cut| {
        let ticket = held(&giver).await.into_ticket().await.expect("it is held");
        let adopted = polled(cut, locks.adopt(&ticket, &OPTIONS)).await;
        let done = adopted.is_some();
        drop(adopted);
        wait_until_idle(&locks).await;
        // If the request was never sent, the ticket is still valid.
        drop(locks.adopt(&ticket, &OPTIONS).await);
        assert_clean(&store, &locks, cut).await;
        done
    })
    .await;
}

/// The keys of a set. The first is the key that the other tests here use.
fn several() -> [&'static str; 3] {
    ["room", "room:1", "room:2"]
}

async fn cancelled_acquire_of_several_locks_leaves_nothing(store: TestStore) {
    let warmed = warm(&store).await;
    for is_cold in [true, false] {
        at_every_poll(async |cut| {
            let locks = if is_cold { cold(&store) } else { warmed.clone() };
            let set = polled(cut, locks.acquire_all(several(), &OPTIONS)).await;
            let done = set.is_some();
            drop(set);
            assert_clean(&store, &locks, (is_cold, cut)).await;
            done
        })
        .await;
    }
}

async fn cancelled_release_of_several_locks_leaves_nothing(store: TestStore) {
    let locks = warm(&store).await;
    at_every_poll(async |cut| {
        let set = locks.acquire_all(several(), &OPTIONS).await.expect("they are free");
        let released = polled(cut, set.release()).await;
        assert_clean(&store, &locks, cut).await;
        released.is_some()
    })
    .await;
}

async fn cancelled_extend_leaves_nothing(store: TestStore) {
    let locks = warm(&store).await;
    at_every_poll(async |cut| {
        let guard = held(&locks).await;
        let extended = polled(cut, guard.extend(HOUR * 2)).await;
        assert!(!guard.is_lost());
        guard.extend(HOUR * 2).await.expect("it is still ours");
        assert!(guard.remaining() > HOUR);
        assert_eq!(guard.release().await.ok(), Some(ReleaseOutcome::Released), "{cut:?}");
        assert_clean(&store, &locks, cut).await;
        extended.is_some()
    })
    .await;
}

async fn cancelled_lost_leaves_nothing(store: TestStore) {
    let locks = warm(&store).await;
    let guard = held(&locks).await;
    for cut in [Cut::After(1), Cut::After(1)] {
        assert!(polled(cut, guard.lost()).await.is_none());
    }
    drop(guard);
    assert_clean(&store, &locks, "lost").await;
}

/// Whether the lock was still held when the body was dropped.
struct DropsInside<'a> {
    store: &'a TestStore,
    inside: &'a AtomicBool,
}

impl Drop for DropsInside<'_> {
    fn drop(&mut self) {
        self.inside.store(self.store.records() > 0, Ordering::SeqCst);
    }
}

#[cfg(feature = "heavy")]
async fn cancelled_run_with_body_that_ends_leaves_nothing(store: TestStore) {
    let locks = warm(&store).await;
    at_every_poll(async |cut| {
        let (started, inside) = (AtomicBool::new(false), AtomicBool::new(false));
        let body = async |_: &LockGuard| {
            started.store(true, Ordering::SeqCst);
            let _drops = DropsInside { store: &store, inside: &inside };
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
        };
        let ended = polled(cut, locks.run("room", &OPTIONS, body)).await;
        if started.into_inner() {
            assert!(inside.into_inner(), "{cut:?}: the body was dropped after the release");
        }
        assert_clean(&store, &locks, cut).await;
        ended.is_some()
    })
    .await;
}

async fn cancelled_run_with_body_that_never_ends_leaves_nothing(store: TestStore) {
    let locks = warm(&store).await;
    let inside = AtomicBool::new(false);
    let started = tokio::sync::Notify::new();
    let body = async |_: &LockGuard| {
        let _drops = DropsInside { store: &store, inside: &inside };
        started.notify_one();
        pending::<()>().await
    };
    tokio::select! {
        _ = locks.run("room", &OPTIONS, body) => panic!("the body does not end"),
        () = started.notified() => {}
    }
    assert!(inside.into_inner(), "the body was dropped after the release");
    assert_clean(&store, &locks, "run").await;
}
