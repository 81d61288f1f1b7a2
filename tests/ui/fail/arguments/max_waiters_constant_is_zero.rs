use cache_lock::{LockError, cache_lock};

const LIMIT: usize = 0;

#[cache_lock(prefix = "stock", max_waiters = LIMIT)]
async fn buy() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
