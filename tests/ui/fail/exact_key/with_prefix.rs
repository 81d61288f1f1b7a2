use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "job", exact_key = format!("JOB_{id}"))]
async fn run(id: u32) -> Result<Vec<u32>, LockError> {
    Ok(vec![id])
}

fn main() {}
