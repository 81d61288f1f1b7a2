use std::time::Duration;

use cache_lock::{LockError, cache_lock};

const LONGEST: Duration = Duration::from_millis(50);

#[cache_lock(prefix = "job", max_hold = LONGEST)]
async fn job() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
