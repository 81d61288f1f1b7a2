//! Helpers for the tests on MongoDB.

use std::time::Duration;

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions};
use tokio::time::{Instant, sleep};

/// Ends a test that hangs. It is less than the 90 s after which a cleanup gives up.
pub(crate) const HANG: Duration = Duration::from_secs(80);

/// Runs cases that share a deployment, each in a task, so that one failure does not hide another.
macro_rules! run_cases {
    ($($case:expr,)+) => {
        let results = [$(tokio::spawn($case).await),+];
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    };
}
pub(crate) use run_cases;

/// Polls a condition that needs a request.
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, condition: impl Fn() -> F) {
    let started = Instant::now();

    while !condition().await {
        assert!(started.elapsed() < HANG, "waited in vain until {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns an older and a newer holder of one lock, as after the server has lost its data. They use
/// separate stores, so both hold the lock.
pub(crate) async fn holders() -> [LockGuard; 2] {
    let hold = async || LockManager::in_memory().acquire("item", &LockOptions::new()).await;
    let [older, newer] = [hold().await, hold().await].map(|held| held.expect("the lock is free"));
    assert!(older.token() < newer.token());
    [older, newer]
}

#[track_caller]
pub(crate) fn assert_stale<T>(written: Result<T, FenceError>, older: &LockGuard) {
    match written {
        Err(FenceError::Stale { key, token, .. }) => {
            assert_eq!((&key, token), (older.key(), older.token()));
        }
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("a stale holder has written, or found no document"),
    }
}
