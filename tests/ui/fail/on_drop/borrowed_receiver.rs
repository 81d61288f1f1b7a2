use cache_lock::{LockError, cache_lock};

struct Shop;

impl Shop {
    #[cache_lock(prefix = "order", on_drop = "finish")]
    async fn pay(&self) -> Result<(), LockError> {
        Ok(())
    }
}

fn main() {}
