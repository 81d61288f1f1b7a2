//! The temporaries of the attribute's expressions end before the call waits.

use super::*;
use crate::common::poll::assert_pending;

struct Settings {
    locks: LockManager,
    options: LockOptions,
    name: String,
    permits: u32,
}

/// A temporary that outlives its expression also makes the next expression wait for ever.
#[cache_lock(
    when = !state.lock().await.name.is_empty(),
    exact_key = state.lock().await.name,
    options = state.lock().await.options,
    with = state.lock().await.locks,
    permits = state.lock().await.permits
)]
async fn reads_settings(state: &tokio::sync::Mutex<Settings>) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn waiter_does_not_keep_the_mutex_of_its_settings() {
    let locks = LockManager::in_memory();
    let holder = locks.lock("job").await.expect("free");
    let options = LockOptions::new().timeout(Duration::from_mins(1));
    let settings = Settings { locks, options, name: "job".to_owned(), permits: 2 };
    let state = tokio::sync::Mutex::new(settings);

    let mut call = pin!(reads_settings(&state));
    assert_pending(&mut call);
    assert!(state.try_lock().is_ok(), "the waiter has the mutex");

    drop(holder);
    call.await.expect("the holder has left");
}
