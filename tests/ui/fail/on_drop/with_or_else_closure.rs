use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish", or_else = |error| Err(error))]
async fn pay(id: u8) -> Result<u8, LockError> {
    Ok(id)
}

fn main() {}
