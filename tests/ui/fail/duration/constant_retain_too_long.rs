use cache_lock::{LockError, cache_lock};

use std::time::Duration;

const KEEP: Duration = Duration::from_secs(2);

#[cache_lock(prefix = "device", key = "{id}", retain = KEEP)]
async fn save(id: u64) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

fn main() {}
