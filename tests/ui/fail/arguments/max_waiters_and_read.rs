use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "stock", read, max_waiters = 4)]
async fn buy() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
