use cache_lock::{LockError, cache_lock};

#[cache_lock(exact_key = Some(id.to_string()))]
async fn run(id: u32) -> Result<Vec<u32>, LockError> {
    Ok(vec![id])
}

fn main() {}
