use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish")]
async fn pay(id: &str) -> Result<usize, LockError> {
    Ok(id.len())
}

fn main() {}
