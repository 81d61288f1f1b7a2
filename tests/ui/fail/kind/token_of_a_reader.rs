use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", key = "{id}", read, bind = lock)]
async fn show(id: u32) -> Result<(), LockError> {
    let _ = (id, lock.token());
    Ok(())
}

fn main() {}
