use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", key = "{id}", read = true)]
async fn show(id: u32) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

fn main() {}
