//! `combine` with marked parameters, receivers, generics and `async_trait`.

use std::{error::Error, fmt::Display, sync::Arc};

use cache_lock::{LockError, LockManager, LockOptions, cache_lock};

type Outcome<T> = Result<Vec<T>, LockError>;

const FEW: usize = 2;
const OPTIONS: LockOptions = LockOptions::new();

#[cache_lock(prefix = "stock", key = "{item}:{size}", combine = buyers)]
async fn sell(
    #[lock_shared] stock: usize,
    item: String,
    size: &'static str,
    buyers: Vec<u8>,
) -> Outcome<bool> {
    Ok((0..buyers.len()).map(|place| place < stock && item != size).collect())
}

#[cache_lock(prefix = "stock", combine = r#in, combine_at_most = FEW, bind = lock, on_lost = "finish")]
async fn fenced(
    #[lock_key] item: u8,
    mut r#in: Vec<i64>,
) -> Result<Vec<i64>, Box<dyn Error + Send + Sync>> {
    tokio::task::yield_now().await;
    r#in.fill(lock.token().as_i64() + "0".parse::<i64>()?);
    Ok(r#in)
}

#[cache_lock(prefix = "stock", key = "{left}:{right}", combine = items, combine_at_most = 5, timeout = "1s", release = "background")]
async fn generic<T: Display + Send + 'static>(
    (left, right): (u8, u8),
    items: Vec<T>,
) -> Outcome<String> {
    Ok(items.iter().map(ToString::to_string).collect())
}

#[allow(clippy::needless_pass_by_value)]
fn refused(error: LockError) -> Result<Vec<()>, String> {
    Err(error.to_string())
}

#[cache_lock(prefix = "stock", combine = items, or_else = refused, options = OPTIONS)]
async fn handled(#[lock_shared] _: u8, items: Vec<()>) -> Result<Vec<()>, String> {
    Ok(items)
}

/// Without `combine`, the mark has no effect.
#[cache_lock(prefix = "stock", key = "")]
async fn uncombined(#[lock_shared] name: &str, items: Vec<u8>) -> Outcome<usize> {
    Ok(vec![name.len(); items.len()])
}

struct Shop {
    locks: LockManager,
    id: u8,
}

impl Shop {
    #[cache_lock(prefix = "shop", key = "{self.id}", combine = items, with = self.locks)]
    async fn sell(#[lock_shared] self: Arc<Self>, items: Vec<u8>) -> Outcome<u8> {
        Ok(items.iter().map(|item| item + self.id).collect())
    }
}

#[async_trait::async_trait]
trait Seller {
    async fn sell_boxed(self: Arc<Self>, item: u8, extra: (u8, u8), buyers: Vec<u8>)
    -> Outcome<u8>;
}

#[async_trait::async_trait]
impl Seller for Shop {
    #[cache_lock(prefix = "shop", key = "{item}", combine = buyers, with = self.locks, bind = lock)]
    async fn sell_boxed(
        #[lock_shared] self: Arc<Self>,
        item: u8,
        #[lock_shared] (extra, _): (u8, u8),
        buyers: Vec<u8>,
    ) -> Outcome<u8> {
        assert!(!lock.is_lost());
        Ok(buyers.iter().map(|buyer| buyer + item + extra + self.id).collect())
    }
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() {
    let locks = LockManager::in_memory();
    let shop = Arc::new(Shop { locks: locks.clone(), id: 1 });
    let calls = async move {
        assert_eq!(sell(1, "hat".to_owned(), "xl", vec![1, 2]).await.unwrap(), [true, false]);
        assert!(fenced(1, vec![0]).await.unwrap()[0] > 0);
        assert_eq!(generic((1, 2), vec!['a']).await.unwrap(), ["a"]);
        assert_eq!(handled(0, vec![()]).await.unwrap().len(), 1);
        assert_eq!(uncombined("hat", vec![1]).await.unwrap(), [3]);
        assert_eq!(Arc::clone(&shop).sell(vec![1]).await.unwrap(), [2]);
        assert_eq!(shop.sell_boxed(1, (1, 0), vec![1]).await.unwrap(), [4]);
    };
    tokio::spawn(locks.scope(calls)).await.unwrap();
}
