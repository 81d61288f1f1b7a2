#![allow(deprecated)]
use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "orders", key = "id")]
async fn save(id: u64) -> Result<(), LockError> {
    let _ = id;
    Ok(())
}

#[cache_lock(prefix = "stock", key = "item:item_id")]
async fn after_a_word(item_id: u64) -> Result<u64, LockError> {
    Ok(item_id)
}

struct Index;

#[cache_lock(prefix = "job", key = "index")]
async fn only_the_word(index: &Index) -> Result<(), LockError> {
    let Index = index;
    Ok(())
}

struct Ulid;

#[cache_lock(prefix = "profile", key = "user:user_id")]
async fn id_by_its_name(user_id: Ulid) -> Result<(), LockError> {
    let Ulid = user_id;
    Ok(())
}

fn main() {}
