#![allow(deprecated)]
#![allow(dropping_references)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "orders", bind = lock)]
async fn save() -> Result<(), LockError> {
    drop(lock);
    Ok(())
}

fn main() {}
