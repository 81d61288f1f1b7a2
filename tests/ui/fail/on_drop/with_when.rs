use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish", when = id > 0)]
async fn pay(id: u8) -> Result<u8, LockError> {
    Ok(id)
}

fn main() {}
