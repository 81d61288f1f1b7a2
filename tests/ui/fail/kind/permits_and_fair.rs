use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "report", permits = 4, fair)]
async fn report() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
