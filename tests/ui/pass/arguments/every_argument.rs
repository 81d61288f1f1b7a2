use cache_lock::{LockError, LockManager, cache_lock};

use std::time::Duration;

const WAIT: Duration = Duration::from_secs(3);
const PREFIX: &str = "constant";

#[cache_lock(
    prefix = "every",
    key = "{id}/{{literal}}",
    timeout = "250ms",
    expire = "10s",
    renew = true,
    max_hold = "1m",
    bind = lock,
    or_else = refuse,
    on_lost = "cancel",
    release = "background",
    retain = "50ms",
    when = id > 0,
    with = locks,
    crate = cache_lock
)]
async fn every(id: u64, locks: &LockManager) -> Result<String, String> {
    Ok(lock.map_or_else(String::new, |lock| lock.key().to_string()))
}

#[allow(clippy::needless_pass_by_value)]
fn refuse(error: LockError) -> Result<String, String> {
    Err(error.to_string())
}

#[cache_lock(prefix = PREFIX, timeout = WAIT, expire = "1000ms", bind = lock, renew = false, release = "wait",)]
async fn constants() -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

pub trait Timed {
    const LEASE: Duration;
    const KEEP: Duration;
    const NAME: &'static str;
}

impl Timed for u64 {
    const LEASE: Duration = Duration::from_secs(1);
    const KEEP: Duration = Duration::from_millis(500);
    const NAME: &'static str = "u64";
}

#[cache_lock(prefix = T::NAME, key = "", expire = T::LEASE, max_hold = <T as Timed>::LEASE, retain = T::KEEP, bind = lock)]
async fn generic<T: Timed>(_value: T) -> Result<String, LockError> {
    Ok(lock.key().to_string())
}

#[cache_lock(prefix = "formatted", key = "{id}", when = format!("{id}!") == "7!", bind = lock)]
async fn formatted(id: u64) -> Result<bool, LockError> {
    Ok(lock.is_some())
}

struct Limits {
    calls: u32,
    uploads: u16,
}

#[cache_lock(prefix = "calls", permits = limits.calls)]
async fn permits_of_a_field(limits: &Limits) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "uploads", permits = limits.uploads.into())]
async fn inferred_permits(limits: &Limits) -> Result<(), LockError> {
    Ok(())
}

async fn check() {
    let limits = Limits { calls: 8, uploads: 0 };
    permits_of_a_field(&limits).await.unwrap();
    assert!(inferred_permits(&limits).await.is_err());
    assert!(formatted(7).await.unwrap());
    let locks = LockManager::in_memory();
    assert_eq!(every(1, &locks).await.unwrap(), "every:1/{literal}");
    assert_eq!(every(0, &locks).await.unwrap(), "");
    assert_eq!(constants().await.unwrap(), "constant");
    assert_eq!(generic(1_u64).await.unwrap(), "u64");
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    LockManager::in_memory().scope(check()).await;
}
