//! The listings of `docs/guide/testing.md`.

use cache_lock::{LockError, LockManager, MemoryStore, cache_lock};

#[cache_lock(prefix = "room", key = "{room}", timeout = "50ms")]
async fn reserve(room: u32) -> Result<&'static str, LockError> {
    Ok("reserved")
}

#[tokio::test]
async fn free_room_is_reserved() -> Result<(), LockError> {
    let _guard = LockManager::in_memory().enter();

    assert_eq!(reserve(7).await?, "reserved");
    assert_eq!(tokio::spawn(reserve(8)).await.unwrap()?, "reserved");
    Ok(())
}

#[tokio::test]
async fn busy_room_is_refused() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let _guard = LockManager::builder().in_memory(store.clone())?.enter();
    let elsewhere = LockManager::builder().in_memory(store)?;

    let taken = elsewhere.lock("room:7").await?;
    assert!(reserve(7).await.unwrap_err().is_contended());

    taken.release().await?;
    assert_eq!(reserve(7).await?, "reserved");
    Ok(())
}

#[tokio::test]
async fn outage_passes() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let _guard = LockManager::builder().in_memory(store.clone())?.enter();

    store.fail(); // as if the server could not be reached
    assert!(reserve(7).await.unwrap_err().is_retryable());

    store.recover();
    assert_eq!(reserve(7).await?, "reserved");
    Ok(())
}

#[cache_lock(prefix = "order", key = "{order}")]
async fn pay(order: u32, charge: impl AsyncFn()) -> Result<(), LockError> {
    charge().await;
    Ok(())
}

/// Returns an HTTP status.
async fn handler(order: u32, charge: impl AsyncFn()) -> u16 {
    match pay(order, charge).await {
        Ok(()) => 200,
        Err(error) => error.http_status(),
    }
}

#[tokio::test]
async fn lost_lock_leaves_the_outcome_unknown() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let _guard = LockManager::builder().in_memory(store.clone())?.enter();

    let charge = async || {
        store.lose("order:7"); // like a restart of Redis without its data
        std::future::pending::<()>().await; // the body is cancelled here
    };
    assert_eq!(handler(7, charge).await, 500);
    Ok(())
}

#[cache_lock(prefix = "stock", key = "{item}", combine = buyers)]
async fn group_size(item: u32, buyers: Vec<u32>) -> Result<Vec<usize>, LockError> {
    Ok(vec![buyers.len(); buyers.len()])
}

#[tokio::test]
async fn two_calls_form_one_group() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    let _guard = locks.enter();
    let held = locks.lock("stock:7").await?;

    let call = |buyer| group_size(7, vec![buyer]);
    let (ann, bob, _) = tokio::join!(call(1), call(2), held.release());
    assert_eq!([ann?, bob?], [[2], [2]]);
    Ok(())
}

#[cache_lock(prefix = "report", key = "", timeout = "1h")]
async fn write_report() -> Result<(), LockError> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn report_gives_up_after_an_hour() -> Result<(), LockError> {
    let _clock = cache_lock::testing::use_tokio_clock();
    let locks = LockManager::in_memory();
    let _guard = locks.enter();
    let _held = locks.lock("report").await?;

    let start = tokio::time::Instant::now();
    assert!(write_report().await.unwrap_err().is_contended());
    assert_eq!(start.elapsed().as_secs(), 3600);
    Ok(())
}
