//! A body whose lease is lost.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use cache_lock::{LockGuard, LockManager, LockOptions, LostReason, OnLost};
use test_support::{LONG_LEASE, RedisServer, simulation::ROUND_TRIP};
use tokio::time::{Instant, sleep};

use crate::common::{
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, loss, on_each_store},
    timing::{acquisition, round_trip, validity, warm_manager, warm_up},
};

simulated! {
    each_store:
        body_is_cancelled_where_it_stands,
        body_may_be_left_to_finish,
        loss_before_wait_for_it_is_not_missed,
        held_lease_is_not_lost,
        lost_lease_passes_on_while_its_guard_lives;
    without_quorum:
        forced_release_is_noticed_at_once_with_pushes;
    alone:
        forced_release_is_noticed_at_next_renewal_without_pushes;
}

on_each_store!(body_is_not_polled_after_end);

/// Longer than the shortest lease.
const TOO_LONG: Duration = Duration::from_millis(200);

/// A lease long enough for a body to start even if its core is blocked for a second. `LONGER`
/// outlasts it.
const BEGINS: LockOptions = PATIENT.expire(Duration::from_secs(2)).renew(false);
const LONGER: Duration = Duration::from_millis(2100);

async fn body_is_cancelled_where_it_stands(store: TestStore) {
    struct Flag(Arc<AtomicBool>);
    impl Drop for Flag {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    let locks = warm_manager(&store).await;
    let dropped = Arc::new(AtomicBool::new(false));
    let finished = AtomicBool::new(false);
    let flag = Flag(Arc::clone(&dropped));
    let body = async |_: &LockGuard| {
        let _flag = flag;
        std::future::pending::<()>().await;
        finished.store(true, Ordering::SeqCst);
    };

    let start = Instant::now();
    let error = locks.run("job", &SHORT_LEASE, body).await.expect_err("lost");
    assert_eq!(start.elapsed(), validity(SHORT) + round_trip(&store), "it waits for its release");
    assert_eq!(loss(&error), Some(LostReason::Expired));
    assert!(error.is_lost() && !error.is_retryable());
    assert!(dropped.load(Ordering::SeqCst) && !finished.load(Ordering::SeqCst));
}

async fn body_may_be_left_to_finish(store: TestStore) {
    let here = warm_manager(&store).await;
    let there = warm_manager(&store).await;

    let start = Instant::now();
    let body = async |lock: &LockGuard| {
        assert!(!lock.is_lost());

        let reason = lock.lost().await;
        assert_eq!(start.elapsed(), validity(SHORT));
        assert!(lock.is_lost());

        let next = there.acquire("job", &PATIENT).await.expect("the lease has ended");
        assert!(next.token() > lock.token());

        (reason, next)
    };
    let options = SHORT_LEASE.on_lost(OnLost::Finish);
    let (reason, next) = here.run("job", &options, body).await.expect("its value is returned");
    assert_eq!(reason, LostReason::Expired);
    assert!(here.try_acquire("job", &PATIENT).await.expect("no failure").is_none());

    drop(next);
}

async fn body_is_not_polled_after_end(store: TestStore) {
    let locks = store.manager().await;
    let polls = AtomicUsize::new(0);
    let body = async |_: &LockGuard| {
        std::future::poll_fn(|context| {
            polls.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(LONGER);
            // Wake immediately, so that no other wake-up comes first.
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        })
        .await;
    };
    let error = locks.run("job", &BEGINS, body).await.expect_err("lost");
    assert_eq!(loss(&error), Some(LostReason::Expired));
    assert_eq!(polls.load(Ordering::SeqCst), 1);
}

async fn loss_before_wait_for_it_is_not_missed(store: TestStore) {
    let locks = store.manager().await;
    let guard = locks.acquire("job", &SHORT_LEASE).await.expect("free");

    {
        // Cancelling a wait for the loss has no effect on a later wait.
        let wait = tokio::time::timeout(ms(1), guard.lost());
        wait.await.expect_err("the lease is valid");
    }

    sleep(guard.remaining() + TOO_LONG).await;
    let start = Instant::now();
    assert_eq!(guard.lost().await, LostReason::Expired);
    assert_eq!(guard.lost().await, LostReason::Expired, "and what is lost stays lost");
    assert_eq!(start.elapsed(), Duration::ZERO);
}

async fn held_lease_is_not_lost(store: TestStore) {
    let locks = warm_manager(&store).await;
    let start = Instant::now();
    let guard = locks.acquire("job", &PATIENT).await.expect("free");
    assert!(tokio::time::timeout(TOO_LONG, guard.lost()).await.is_err());
    assert!(!guard.is_lost());
    assert_eq!(start.elapsed() + guard.remaining(), validity(LONG_LEASE));
}

/// Local waiters send no requests while their manager holds the lock. They must not have to wait
/// for the guard's drop.
async fn lost_lease_passes_on_while_its_guard_lives(store: TestStore) {
    let locks = warm_manager(&store).await;
    let start = Instant::now();
    let late = locks.acquire("job", &SHORT_LEASE).await.expect("it is free");
    let next = locks.acquire("job", &PATIENT).await.expect("the lease has ended");
    assert_eq!(start.elapsed(), validity(SHORT) + acquisition(&store));
    assert!(late.is_lost() && next.token() > late.token());

    late.release().await.expect("no failure");
    assert!(!next.is_lost());
}

async fn forced_release_is_noticed_at_once_with_pushes(store: TestStore) {
    let locks = warm_manager(&store).await;
    let operator = warm_manager(&store).await;
    let guard = locks.acquire("job", &PATIENT).await.expect("free");

    // The push arrives with the operator's reply, and one request confirms it.
    operator.force_release("job").await.expect("it is held");
    let start = Instant::now();
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert_eq!(start.elapsed(), round_trip(&store));
}

async fn forced_release_is_noticed_at_next_renewal_without_pushes() {
    let server = RedisServer::start();
    let operator = LockManager::connect(&server.url()).await.expect("it runs");
    let url = format!("{}?protocol=resp2", server.url());
    let locks = LockManager::connect(&url).await.expect("it runs");
    warm_up(&locks).await;

    let start = Instant::now();
    let guard = locks.acquire("job", &PATIENT.expire(SHORT)).await.expect("free");
    operator.force_release("job").await.expect("it is held");
    assert_eq!(guard.lost().await, LostReason::Gone);
    assert_eq!(start.elapsed(), SHORT / 3 + ROUND_TRIP);
}
