#![allow(deprecated, unused)]
use cache_lock::{LockError, cache_lock};

struct User;

#[cache_lock(prefix = "invoice", skip_if_locked)]
async fn skipped(user: &User) -> Result<Option<()>, LockError> {
    Ok(Some(()))
}

#[cache_lock(prefix = "invoice", hold_at_least = "1h")]
async fn held(user: &User) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
