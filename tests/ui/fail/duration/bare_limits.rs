use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "report", max_hold = 3600)]
async fn longest() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "report", expire = 3600, renew = false)]
async fn fixed() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "report", timeout = "2 30s")]
async fn split() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
