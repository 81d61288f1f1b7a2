//! The attribute's `keys` with locks of several prefixes.

use cache_lock::{LockError, LockKey, LockManager, cache_lock};
use futures_util::future::try_join_all;

use crate::common::store::{ONCE, TestStore, on_each_store};

on_each_store!(set_excludes_the_functions_of_each_prefix, opposite_orders_do_not_deadlock);

fn seat(number: u32) -> LockKey {
    LockKey::new("seat").part(number)
}

fn wallet(user: &str) -> LockKey {
    LockKey::new("wallet").part(user)
}

#[cache_lock(keys = seats.iter().copied().map(seat).chain([wallet(user)]), bind = set, with = locks)]
async fn buy(
    locks: &LockManager,
    seats: &[u32],
    user: &str,
    meanwhile: impl AsyncFn(),
) -> Result<(), LockError> {
    assert!(set.guard(wallet(user)).is_some());
    meanwhile().await;
    Ok(())
}

#[cache_lock(prefix = "wallet", key = "{user}", options = ONCE, with = locks)]
async fn top_up(locks: &LockManager, user: &str) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "seat", keys = seats, options = ONCE, with = locks)]
async fn free(locks: &LockManager, seats: &[u32]) -> Result<(), LockError> {
    Ok(())
}

async fn set_excludes_the_functions_of_each_prefix(store: TestStore) {
    let (here, there) = (store.manager().await, store.manager().await);
    let meanwhile = async || {
        assert!(top_up(&there, "a:b").await.is_err_and(|error| error.is_contended()));
        assert!(free(&there, &[8]).await.is_err_and(|error| error.is_contended()));
        top_up(&there, "bob").await.expect("it is free");
    };

    buy(&here, &[7, 8], "a:b", meanwhile).await.expect("they are free");
}

#[cache_lock(keys = keys, timeout = "60s", with = locks)]
async fn borrowing(locks: &LockManager, keys: &[LockKey]) -> Result<(), LockError> {
    tokio::task::yield_now().await;
    Ok(())
}

async fn opposite_orders_do_not_deadlock(store: TestStore) {
    let callers = [
        (store.manager().await, [seat(7), wallet("ann")]),
        (store.manager().await, [wallet("ann"), seat(7)]),
    ];

    let calls = callers.iter().cycle().take(20).map(|(locks, keys)| borrowing(locks, keys));
    try_join_all(calls).await.expect("each call gets its turn");
}

/// These names look like the expressions of lock4j, but name no parameter.
#[cache_lock(prefix = "channel", keys = ["#general", "#random"], bind = set, with = locks)]
async fn announce(locks: &LockManager) -> Result<bool, LockError> {
    Ok(set.guard("channel:#random").is_some())
}

#[tokio::test]
async fn value_may_begin_with_a_hash_sign() {
    assert!(announce(&LockManager::in_memory()).await.expect("they are free"));
}
