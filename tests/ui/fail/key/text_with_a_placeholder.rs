#![allow(deprecated)]
#![allow(unused)]
use cache_lock::{LockError, LockKey, cache_lock};

const ENV: &str = "live";
const TAGGED: &str = "{EU}:migrate";

#[cache_lock(prefix = "bank", keys = ["account-{from}"])]
async fn in_keys(from: u64) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(exact_key = "{ENV}:migrate")]
async fn constant() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(exact_key = LockKey::new("job:{id}"))]
async fn in_a_call(id: u64) -> Result<(), LockError> {
    Ok(())
}

// The rest compile.

#[cache_lock(prefix = "bank", keys = vec![format!("account-{from}")])]
async fn formatted(from: u64) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(exact_key = "{eu}:migrate")]
async fn hash_tag() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(exact_key = TAGGED)]
async fn hash_tag_in_capitals() -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(exact_key = "job:{id}".replace("{id}", id))]
async fn replaced(id: &str) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
