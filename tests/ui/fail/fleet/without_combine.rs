use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "stock", key = "", fleet = "sell-v1")]
async fn sell(buyers: Vec<u32>) -> Result<Vec<u32>, LockError> {
    drop(buyers);
    Ok(Vec::new())
}

fn main() {}
