use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "doc", key = "{id}", read, bind = lock)]
async fn show(id: u32) -> Result<(), LockError> {
    let _: (_, &cache_lock::UnfencedGuard) = (id, lock);
    Ok(())
}

fn main() {}
