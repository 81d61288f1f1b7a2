use cache_lock::{LockError, cache_lock};

use std::time::Duration;

const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

#[cache_lock(prefix = "device", key = "{id}", hold_at_least = WEEK)]
async fn save(id: u64) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

fn main() {}
