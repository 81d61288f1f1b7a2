use cache_lock::{LockError, cache_lock};

struct Receipt;

#[cache_lock(prefix = "stock", combine = buyers, fleet = "sell-v1")]
async fn sell(buyers: Vec<u32>) -> Result<Vec<Receipt>, LockError> {
    drop(buyers);
    Ok(Vec::new())
}

fn main() {}
