use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "stock", skip_if_locked, timeout = "1s", max_waiters = 4)]
async fn buy() -> Result<Option<()>, LockError> {
    Ok(Some(()))
}

fn main() {}
