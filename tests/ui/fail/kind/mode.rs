use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", key = "{id}", mode = "read")]
async fn export(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

fn main() {}
