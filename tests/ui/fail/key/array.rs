use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "account", key = [from, to])]
async fn transfer(from: u64, to: u64) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
