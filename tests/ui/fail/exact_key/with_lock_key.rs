use cache_lock::{LockError, cache_lock};

#[cache_lock(exact_key = "jobs")]
async fn run(#[lock_key] id: u32) -> Result<Vec<u32>, LockError> {
    Ok(vec![id])
}

fn main() {}
