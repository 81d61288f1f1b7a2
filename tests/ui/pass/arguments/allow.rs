//! The way out of each check that guesses. A key stays as it is written.

use std::{
    collections::BTreeMap,
    future::{Future, Ready, ready},
    pin::Pin,
};

use cache_lock::{LockError, LockGuard, LockManager, cache_lock};

type Key = Result<String, LockError>;

struct Transaction<'a>(&'a str);

#[cache_lock(prefix = "pay", key = "{payment.0}", allow(borrowed_transaction))]
async fn own_transaction(payment: &Transaction<'_>) -> Key {
    Ok(payment.0.to_owned())
}

#[cache_lock(prefix = "rows", allow(lazy_return))]
async fn named_future() -> Result<Ready<u8>, LockError> {
    Ok(ready(1))
}

#[cache_lock(prefix = "rows", allow(lazy_return))]
async fn opaque_future() -> Result<impl Future<Output = u8>, LockError> {
    Ok(ready(2))
}

struct WheatFuture(u8);

#[cache_lock(prefix = "trade", key = "", on_lost = "finish", with = locks, allow(lazy_return))]
fn no_future(locks: &LockManager) -> Result<WheatFuture, LockError> {
    Ok(WheatFuture(3))
}

#[cache_lock(prefix = "app", key = "config", bind = lock, allow(literal_key))]
async fn literal(config: u8) -> Key {
    Ok(format!("{} {config}", lock.key()))
}

#[cache_lock(prefix = "item", keys = lines, bind = set, allow(map_entries, literal_key))]
async fn entries(lines: &BTreeMap<u8, u8>) -> Result<bool, LockError> {
    Ok(set.guard("item:1:2").is_some())
}

#[cache_lock(prefix = "alone", with = LockManager::in_memory(), allow(new_manager))]
async fn own_manager() -> Result<u8, LockError> {
    Ok(4)
}

#[cache_lock(prefix = "own", bind = lock, allow(dropped_guard))]
async fn own_drop() -> Key {
    fn drop(guard: &LockGuard) -> String {
        guard.key().to_string()
    }
    Ok(drop(lock))
}

#[cache_lock(prefix = "boxed", key = "", allow(work_before_box))]
fn harmless_work(count: u8) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let doubled = count * 2;
    Box::pin(async move { Ok(doubled) })
}

async fn check(locks: LockManager) {
    assert_eq!(own_transaction(&Transaction("a")).await.unwrap(), "a");
    assert_eq!(named_future().await.unwrap().await, 1);
    assert_eq!(opaque_future().await.unwrap().await, 2);
    assert_eq!(literal(7).await.unwrap(), "app:config 7");
    assert!(entries(&BTreeMap::from([(1, 2)])).await.unwrap());
    assert_eq!(own_manager().await.unwrap(), 4);
    assert_eq!(own_drop().await.unwrap(), "own");
    assert_eq!(harmless_work(3).await.unwrap(), 6);

    let plain = tokio::task::spawn_blocking(move || no_future(&locks));
    assert_eq!(plain.await.unwrap().unwrap().0, 3);
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    let locks = LockManager::in_memory();
    locks.scope(check(locks.clone())).await;
}
