//! In the attribute of an `async_trait` method, `self` may be the receiver or the module.

use cache_lock::{LockError, LockManager, cache_lock};

fn is_enabled(shop: &Shop) -> bool {
    shop.0
}

struct Shop(bool);

#[async_trait::async_trait]
trait Seller {
    async fn has_lock(self) -> Result<bool, LockError>;
}

#[async_trait::async_trait]
impl Seller for Shop {
    #[allow(unused_qualifications)]
    #[cache_lock(prefix = "shop", when = self::is_enabled(&self), bind = lock)]
    async fn has_lock(self) -> Result<bool, LockError> {
        Ok(lock.is_some())
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let locks = LockManager::in_memory();

    assert!(locks.scope(Shop(true).has_lock()).await.unwrap());
    assert!(!locks.scope(Shop(false).has_lock()).await.unwrap());
}
