use cache_lock::{LockError, cache_lock};

struct Buyer;

#[cache_lock(prefix = "stock", combine = buyers, fleet = "sell-v1")]
async fn sell(buyers: Vec<Buyer>) -> Result<Vec<u32>, LockError> {
    drop(buyers);
    Ok(Vec::new())
}

fn main() {}
