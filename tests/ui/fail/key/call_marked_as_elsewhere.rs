#![allow(deprecated)]
use cache_lock::{LockError, cache_lock};

pub struct User;

impl User {
    pub fn id(&self) -> u64 {
        7
    }
}

#[cache_lock(prefix = "orders", key = "#user.getId()")]
async fn save(user: &User) -> Result<(), LockError> {
    let _ = user.id();
    Ok(())
}

fn main() {}
