use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "export", key = "{id}", permits = 4, on_drop = "delay")]
async fn export(id: u8) -> Result<u8, LockError> {
    Ok(id)
}

fn main() {}
