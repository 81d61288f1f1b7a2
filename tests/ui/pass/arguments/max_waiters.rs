use cache_lock::{LockError, LockManager, cache_lock};

const LIMIT: usize = 65_535;

trait Limited {
    const LIMIT: usize = 1;
}

impl Limited for u8 {}

#[cache_lock(prefix = "stock", max_waiters = 1, on_lost = "finish")]
fn literal() -> Result<u8, LockError> {
    Ok(1)
}

#[cache_lock(prefix = "stock", max_waiters = LIMIT, permits = 2)]
async fn constant() -> Result<u8, LockError> {
    Ok(2)
}

#[cache_lock(prefix = "stock", key = "", max_waiters = T::LIMIT)]
async fn generic<T: Limited>(value: T) -> Result<T, LockError> {
    Ok(value)
}

pub fn main() {
    let _entered = LockManager::in_memory().enter();
    assert_eq!(literal().unwrap(), 1);

    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert_eq!(runtime.block_on(constant()).unwrap(), 2);
    assert_eq!(runtime.block_on(generic(3_u8)).unwrap(), 3);
}
