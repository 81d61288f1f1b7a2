use cache_lock::{LockError, LockKey, cache_lock};

#[cache_lock(prefix = "seat", keys = keys.clone())]
async fn owned(keys: Vec<LockKey>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "seat", keys = keys)]
async fn borrowed(keys: &[LockKey]) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(keys = seats)]
async fn without_prefix(seats: &[u32]) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
