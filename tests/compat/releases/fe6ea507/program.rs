//! A program written against release fe6ea507. Never edit it: see ../README.md.

use std::{error::Error, time::Duration};

use cache_lock::{LockError, LockManager, LockOptions, MemoryStore, cache_lock};
use test_support::RedisServer;

type Failure = Box<dyn Error + Send + Sync>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const PATIENT: LockOptions = LockOptions::new().timeout(MINUTE).expire(HOUR);

#[cache_lock(prefix = "room", key = "{room}", max_hold = "10m", bind = lock)]
async fn remaining(room: u32) -> Result<Duration, LockError> {
    Ok(lock.remaining())
}

#[cache_lock(prefix = "tick", timeout = "1m", expire = 900, max_hold = 999, on_lost = "finish")]
async fn tick() -> Result<u32, LockError> {
    Ok(1)
}

#[tokio::test]
async fn max_hold_shortens_the_expire_of_the_manager() -> Result<(), Failure> {
    let locks = LockManager::builder().expire(HOUR).in_memory(MemoryStore::new())?;

    assert!(locks.scope(remaining(7)).await? <= 10 * MINUTE);
    Ok(())
}

#[tokio::test]
async fn bare_milliseconds_are_accepted() -> Result<(), Failure> {
    assert_eq!(LockManager::in_memory().scope(tick()).await?, 1);
    Ok(())
}

#[tokio::test]
async fn release_counts_a_lock_that_was_evicted() -> Result<(), Failure> {
    let server = RedisServer::start();
    let locks = LockManager::builder().attempt_timeout(MINUTE).connect(&server.url()).await?;

    let guard = locks.acquire("room:7", &PATIENT).await?;
    server.cli(&["DEL", "room:7"]);
    guard.release().await?;

    locks.shutdown().await;
    assert_eq!(locks.stats().lost, 1);
    Ok(())
}
