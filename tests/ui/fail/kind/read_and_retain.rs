use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", key = "{id}", read, retain = "50ms")]
async fn show(id: u32) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

fn main() {}
