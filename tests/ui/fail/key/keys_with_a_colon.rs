#![allow(deprecated)]
#![allow(unused_variables)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "bank", keys = ["account:{from}", "eu:account:no-{to:03}", "pay:{from}_{to}"])]
async fn transfer(from: u64, to: u64) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
