//! `on_drop` with each kind of return type, with generics and with `async_trait`.

use std::{fmt::Display, sync::Arc};

use cache_lock::{LockError, LockManager, cache_lock};

#[cache_lock(prefix = "order", key = "{id}", on_drop = "cancel")]
async fn borrows(id: &str) -> Result<&str, LockError> {
    Ok(id)
}

struct Silent;

impl From<LockError> for Silent {
    fn from(_: LockError) -> Self {
        Self
    }
}

#[cache_lock(prefix = "order", key = "{id}", on_drop = "finish", bind = lock)]
async fn generic<E: From<LockError> + Send + 'static>((id, _): (u8, u8)) -> Result<i64, E> {
    Ok(lock.token().as_i64())
}

#[cache_lock(prefix = "order", keys = &ids, on_drop = "finish", bind = locks)]
async fn opaque(ids: Vec<u8>) -> Result<impl Display, LockError> {
    Ok(locks.len() + ids.len())
}

fn none(_: LockError) -> Option<u8> {
    None
}

#[cache_lock(prefix = "order", on_drop = "finish", on_lost = "finish", skip_if_locked, or_else = none)]
async fn optional() -> Option<u8> {
    Some(1)
}

struct Shop(u8);

#[async_trait::async_trait]
trait Seller {
    async fn sell(self: Arc<Self>, item: u8) -> Result<u8, LockError>;
}

#[async_trait::async_trait]
impl Seller for Shop {
    #[cache_lock(prefix = "shop", key = "{item}", on_drop = "finish", read, bind = share)]
    async fn sell(self: Arc<Self>, item: u8) -> Result<u8, LockError> {
        assert!(!share.is_lost());
        // The task has its caller's manager.
        Ok(self.0 + optional().await.unwrap())
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let calls = async {
        assert_eq!(borrows("a").await.unwrap(), "a");
        assert!(generic::<Silent>((1, 2)).await.is_ok());
        assert_eq!(opaque(vec![1, 2]).await.unwrap().to_string(), "4");
        assert_eq!(Arc::new(Shop(1)).sell(7).await.unwrap(), 2);
    };
    tokio::spawn(LockManager::in_memory().scope(calls)).await.unwrap();
}
