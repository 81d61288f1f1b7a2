use cache_lock::{LockError, LockManager, cache_lock};

#[cache_lock(prefix = "account", keys = [from, to])]
async fn transfer(from: u64, to: u64) -> Result<u64, LockError> {
    Ok(from + to)
}

#[cache_lock(prefix = "item", keys = items, bind = locks, on_lost = "finish")]
async fn borrowed(items: &[String]) -> Result<Vec<String>, LockError> {
    Ok(locks.iter().map(|lock| lock.key().to_string()).collect())
}

struct Move {
    from: u64,
    to: u64,
}

impl Move {
    fn accounts(&self) -> [u64; 2] {
        [self.from, self.to]
    }
}

#[cache_lock(prefix = "account", keys = Move { from, to }.accounts(), bind = locks)]
async fn struct_literal(from: u64, to: u64) -> Result<usize, LockError> {
    Ok(locks.len())
}

struct Shop {
    name: &'static str,
    locks: LockManager,
}

impl Shop {
    #[cache_lock(
        prefix = "stock",
        keys = items.iter().map(|item| format!("{}-{item}", self.name)),
        when = !items.is_empty(),
        bind = locks,
        with = self.locks,
        skip_if_locked
    )]
    async fn count(&self, items: Vec<u8>) -> Result<Option<usize>, LockError> {
        drop(items);
        Ok(Some(locks.map_or(0, |locks| locks.len())))
    }
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    let shop = Shop { name: "north", locks: LockManager::in_memory() };
    assert_eq!(shop.count(vec![3, 1, 3]).await.unwrap(), Some(2));
    assert_eq!(shop.count(Vec::new()).await.unwrap(), Some(0));
    let all = async {
        assert_eq!(transfer(2, 1).await?, 3);
        assert_eq!(struct_literal(2, 1).await?, 2);
        let items = ["b".to_owned(), "a".to_owned()];
        assert_eq!(borrowed(&items).await?, ["item:a", "item:b"]);
        Ok::<_, LockError>(())
    };
    LockManager::in_memory().scope(all).await.unwrap();
}
