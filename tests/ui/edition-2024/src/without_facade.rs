//! Tests the variant of the attribute for programs that use the runtime crate directly.

use cache_lock_macros::cache_lock;
use cache_lock_runtime::{LockError, LockManager};

#[cache_lock(prefix = "direct", key = "{id}", bind = lock)]
async fn direct(id: u64) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[tokio::test]
async fn expansion_uses_the_path_of_the_runtime_crate() {
    let key = LockManager::in_memory().scope(direct(1)).await;
    assert_eq!(key.expect("free"), "direct:1");
}
