//! Only an error that a retry can cure gets the status 503.

use std::time::Duration;

use axum::response::IntoResponse as _;
use cache_lock::{LockError, LockManager, LockOptions};

use crate::Error;

fn status<T>(result: Result<T, LockError>) -> u16 {
    let error = result.err().expect("it has failed");
    let response = Error::Lock(error).into_response();

    assert_eq!(response.headers().contains_key("retry-after"), response.status() == 503);
    response.status().as_u16()
}

#[tokio::test]
async fn permanent_error_invites_no_retry() -> Result<(), LockError> {
    let locks = LockManager::in_memory();
    let once = LockOptions::new().timeout(Duration::ZERO);
    let guard = locks.lock("held").await?;

    assert_eq!(status(locks.acquire("held", &once).await), 503);
    assert_eq!(status(locks.lock("x".repeat(2000)).await), 400);
    assert_eq!(status(locks.acquire("free", &once.expire(Duration::ZERO)).await), 500);

    let inner = locks.run("outer", &once, async |_| locks.acquire("held", &once).await).await?;
    assert_eq!(status(inner), 500, "the outer body has run in part");

    drop(guard);
    locks.shutdown().await;
    assert_eq!(status(locks.lock("free").await), 503);
    Ok(())
}
