use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "order", key = "{id}", auto_release = false)]
async fn order(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[cache_lock(prefix = "click", key = "{id}", debounce = "5s")]
async fn click(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

fn main() {}
