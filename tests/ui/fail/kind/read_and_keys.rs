use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", read, keys = [id, 7])]
async fn show(id: u32) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

fn main() {}
