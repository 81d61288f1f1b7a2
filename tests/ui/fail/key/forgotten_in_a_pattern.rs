#![deny(deprecated)]
#![allow(unused)]
use cache_lock::{LockError, cache_lock};

struct Path<T>(T);

struct Order {
    item_id: u64,
    is_gift: bool,
}

#[cache_lock(prefix = "room")]
async fn wrapped(Path(id): Path<u64>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "room")]
async fn pair(Path((is_open, room)): Path<(bool, u64)>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "item")]
async fn field(Order { item_id, .. }: Order) -> Result<(), LockError> {
    Ok(())
}

// The rest have no warning.

#[cache_lock(prefix = "item")]
async fn no_id(Order { is_gift, .. }: Order, _: u64) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
