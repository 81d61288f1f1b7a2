use std::rc::Rc;

use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "job", key = "", on_drop = "finish")]
async fn alone(_: Rc<u8>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", key = "", combine = items)]
async fn in_group(_: Rc<u8>, items: Vec<u8>) -> Result<Vec<u8>, LockError> {
    Ok(items)
}

fn main() {}
