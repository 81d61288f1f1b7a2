//! When and how the key is built.

use tokio::time::Instant;

use super::*;
use crate::common::simulated::{ms, simulated};

simulated! {
    alone: key_is_evaluated_once_despite_retries;
}

/// A key part that counts how often it is evaluated.
struct Counted<'a>(&'a AtomicUsize);

impl LockKeyPart for Counted<'_> {
    fn write_part(&self, part: &mut PartWriter<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
        part.push_str("x");
    }
}

#[cache_lock(prefix = "once", key = "{id}", timeout = "20ms", bind = lock)]
async fn once(id: Counted<'_>) -> Result<String, LockError> {
    let _ = &id;
    Ok(lock.key().to_string())
}

async fn key_is_evaluated_once_despite_retries() {
    let locks = LockManager::in_memory();
    let evaluations = AtomicUsize::new(0);
    assert_eq!(locks.scope(once(Counted(&evaluations))).await.expect("free"), "once:x");
    assert_eq!(evaluations.load(Ordering::Relaxed), 1);

    let _held = locks.acquire("once:x", &LockOptions::new()).await.expect("free");
    let start = Instant::now();
    assert!(locks.scope(once(Counted(&evaluations))).await.expect_err("held").is_contended());
    assert_eq!(start.elapsed(), ms(20));
    assert_eq!(evaluations.load(Ordering::Relaxed), 2);
}

#[cache_lock(prefix = "mutated", key = "{id}", bind = lock)]
async fn mutated(mut id: String, locks: &LockManager) -> Result<(), LockError> {
    id.push('!');
    assert_eq!(lock.key().as_str(), "mutated:a");
    assert!(is_held(locks, "mutated:a").await);
    Ok(())
}

#[tokio::test]
async fn key_is_made_before_body() {
    let locks = LockManager::in_memory();
    locks.scope(mutated("a".to_owned(), &locks)).await.expect("free");
    assert!(!is_held(&locks, "mutated:a").await);
}

#[cache_lock(prefix = "p", key = "{a}:{b}", bind = lock)]
async fn template(a: &str, b: u8) -> Result<LockKey, LockError> {
    Ok(lock.key().clone())
}

#[tokio::test]
async fn of_template_equals_that_of_parts() {
    let locks = LockManager::in_memory();
    for a in ["x", "x:y", "%", "{x}", ""] {
        let key = locks.scope(template(a, 1)).await.expect("free");
        assert_eq!(key, LockKey::new("p").part(a).part(1_u8));
    }
}

const ACCOUNTS: &str = "{bank}:account";

#[cache_lock(prefix = ACCOUNTS, keys = [7], with = locks)]
async fn tagged_set(locks: &LockManager) -> Result<bool, LockError> {
    Ok(is_held(locks, "{bank}:account:7").await)
}

#[tokio::test]
async fn constant_prefix_gives_a_set_its_hash_tag() {
    assert!(tagged_set(&LockManager::in_memory()).await.expect("free"));
}
