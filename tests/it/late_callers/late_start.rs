//! A body with `on_lost = "finish"` whose start is delayed after its acquisition. Nothing can cancel
//! it later, so it must not start without the lock (G9).

use std::{
    assert_matches,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
};

use cache_lock::{
    BackendErrorKind, LockError, LockGuard, LockManager, LockOptions, MemoryStore, OnLost,
    cache_lock,
};
use tokio::{task::coop, time::sleep};

use crate::common::{
    poll::poll_once,
    simulated::{ms, simulated},
    store::{PATIENT, SHORT, SHORT_LEASE, TestStore, on_store},
};

on_store!(redis: shutdown_keeps_the_lock_of_a_body_that_is_about_to_start);

simulated! {
    alone: body_does_not_start_after_its_lease_has_expired;
}

const FINISH: LockOptions = PATIENT.on_lost(OnLost::Finish);

/// The closure runs between the acquisition and the first poll of the future that it returns.
async fn shutdown_keeps_the_lock_of_a_body_that_is_about_to_start(store: TestStore) {
    let locks = store.manager().await;
    let body = |_: &LockGuard| {
        let blocking = locks.blocking();
        let shutdown = thread::spawn(move || blocking.shutdown());
        shutdown.join().expect("no panic").expect("that thread may block");

        async { store.records() }
    };

    assert_eq!(locks.run("job", &FINISH, body).await.expect("the lock is free"), 1);
}

/// Its error has no `From<LockError>`, since the closure handles each failure before the body.
#[cache_lock(
    prefix = "job", key = "", options = SHORT_LEASE, hold_at_least = "1m", on_lost = "finish", with = locks,
    or_else = |error| Err(Refused(error))
)]
async fn job(locks: &LockManager, has_run: &AtomicBool) -> Result<(), Refused> {
    has_run.store(true, SeqCst);
    Ok(())
}

#[derive(Debug)]
struct Refused(LockError);

async fn body_does_not_start_after_its_lease_has_expired() {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone()).expect("the settings are valid");
    let has_run = AtomicBool::new(false);

    // Without a budget, a call yields once after it has got a free lock.
    while coop::has_budget_remaining() {
        coop::consume_budget().await;
    }
    let mut call = pin!(job(&locks, &has_run));
    assert!(poll_once(call.as_mut()).await.is_none());
    assert_eq!(store.len(), 1);

    sleep(SHORT + ms(1)).await;
    let Refused(error) = call.await.expect_err("the lease has expired");
    assert!(!has_run.load(SeqCst));
    assert_eq!(locks.stats().failed, 1);
    assert!(error.is_retryable() && !error.may_have_taken_effect());
    assert_matches!(&error, LockError::Backend { source, .. } if source.kind() == BackendErrorKind::Stalled,
        "{error}");

    job(&locks, &has_run).await.expect("the lock is not kept for a job that has not run");
}
