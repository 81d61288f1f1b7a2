#![deny(deprecated)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "orders", timeout = 5)]
async fn warns() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "orders", expire = 10)]
async fn is_too_short() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
