use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "job", allow(deprecated))]
async fn unknown() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", allow = "borrowed_transaction")]
async fn assigned() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", allow("borrowed_transaction"))]
async fn quoted() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", key = "id", allow(borrowed_transaction))]
async fn another_check(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

fn main() {}
