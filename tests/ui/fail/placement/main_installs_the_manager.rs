#![allow(deprecated)]
use cache_lock::{LockError, LockManager, cache_lock};

#[cache_lock(prefix = "orders")]
#[tokio::main]
async fn main() -> Result<(), LockError> {
    LockManager::in_memory().install()
}
