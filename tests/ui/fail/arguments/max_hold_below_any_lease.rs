#![allow(deprecated)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "job", max_hold = "50ms")]
async fn job() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
