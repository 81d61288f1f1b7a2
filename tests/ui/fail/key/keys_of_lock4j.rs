use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "order", keys = "#id")]
async fn one(id: u64) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "order", keys = ["#id", "#day"])]
async fn listed(id: u64, day: u32) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "order", keys = {"#id", "#day"})]
async fn in_braces(id: u64, day: u32) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
