//! Two holders of one lock, for the tests on MongoDB.

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions};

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
