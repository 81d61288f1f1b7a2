//! The listings of `docs/guide/testing.md`.

use cache_lock::{LockError, LockManager, LockOptions, MemoryStore, cache_lock};

#[cache_lock(prefix = "room", key = "{room}", timeout = "50ms")]
async fn reserve(room: u32) -> Result<&'static str, LockError> {
    Ok("reserved")
}

#[tokio::test]
async fn free_room_is_reserved() -> Result<(), LockError> {
    assert_eq!(LockManager::in_memory().scope(reserve(7)).await?, "reserved");
    Ok(())
}

#[tokio::test]
async fn busy_room_is_refused() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let here = LockManager::builder().in_memory(store.clone())?;
    let elsewhere = LockManager::builder().in_memory(store.clone())?;

    let taken = elsewhere.acquire("room:7", &LockOptions::new()).await?;
    assert!(here.scope(reserve(7)).await.unwrap_err().is_contended());
    taken.release().await?;
    assert_eq!(here.scope(reserve(7)).await?, "reserved");
    Ok(())
}

#[tokio::test]
async fn job_ends_with_its_lock() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone())?;
    let job = async |_: &_| {
        store.lose("job"); // like a restart of Redis without its data
        std::future::pending::<()>().await; // the body is cancelled here
    };
    assert!(locks.run("job", &LockOptions::new(), job).await.unwrap_err().is_lost());
    Ok(())
}

#[tokio::test]
async fn outage_passes() -> Result<(), LockError> {
    let store = MemoryStore::new();
    let locks = LockManager::builder().in_memory(store.clone())?;
    store.fail(); // as if the server could not be reached
    assert!(locks.scope(reserve(7)).await.unwrap_err().is_retryable());
    store.recover();
    assert_eq!(locks.scope(reserve(7)).await?, "reserved");
    Ok(())
}

#[cache_lock(prefix = "stock", key = "{item}", combine = buyers)]
async fn group_size(item: u32, buyers: Vec<u32>) -> Result<Vec<usize>, LockError> {
    Ok(vec![buyers.len(); buyers.len()])
}

#[tokio::test]
async fn two_calls_form_one_group() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    let held = locks.lock("stock:7").await?;
    let call = |buyer| locks.scope(group_size(7, vec![buyer]));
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
    let _held = locks.lock("report").await?;

    let start = tokio::time::Instant::now();
    assert!(locks.scope(write_report()).await.unwrap_err().is_contended());
    assert_eq!(start.elapsed().as_secs(), 3600);
    Ok(())
}
