use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "report", read, fair)]
async fn report() -> Result<(), LockError> {
    Ok(())
}

fn main() {}
