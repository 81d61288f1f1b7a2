use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", key = "{id}", read, hold_at_least = "1m")]
async fn show(id: u32) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

fn main() {}
