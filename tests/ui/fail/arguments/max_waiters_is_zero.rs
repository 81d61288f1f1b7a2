use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "stock", max_waiters = 0)]
async fn buy() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
