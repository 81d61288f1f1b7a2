use cache_lock::{LockError, cache_lock};

#[cache_lock(exact_key = format!("JOB_{id}"), combine = items)]
async fn run(id: u32, items: Vec<u32>) -> Result<Vec<u32>, LockError> {
    Ok(vec![id])
}

fn main() {}
