#![allow(deprecated)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "report", hold_at_least = 3600)]
pub async fn report() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
