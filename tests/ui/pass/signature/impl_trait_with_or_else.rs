use cache_lock::{LockError, LockManager, cache_lock};

use std::fmt::{Debug, Display};

#[allow(clippy::needless_pass_by_value)]
fn busy(error: LockError) -> String {
    format!("busy: {}", error.is_contended())
}

#[cache_lock(prefix = "result", key = "{id}", timeout = 0, or_else = busy)]
async fn bare(id: u64) -> impl Display {
    id.to_string()
}

#[cache_lock(prefix = "result", key = "{id}", on_lost = "finish", or_else = |_| format!("no {id}"))]
async fn bare_with_closure(id: u64) -> impl Display {
    id.to_string()
}

#[cache_lock(prefix = "result", key = "{id}", on_drop = "finish", or_else = busy)]
async fn bare_in_task(id: u64) -> impl Display {
    id.to_string()
}

#[cache_lock(prefix = "result", key = "{id}", on_lost = "finish", or_else = busy)]
fn bare_and_blocking(id: u64) -> impl Display {
    id.to_string()
}

#[cache_lock(prefix = "result", key = "{id}", skip_if_locked, or_else = |_| None, on_lost = "finish")]
async fn bare_and_skipped(id: u64) -> impl Debug {
    Some(id)
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    let locks = LockManager::in_memory();
    let _entered = locks.enter();
    let _held = locks.lock("result:7").await.unwrap();

    assert_eq!(bare(1).await.to_string(), "1");
    assert_eq!(bare(7).await.to_string(), "busy: true");
    assert_eq!(bare_with_closure(2).await.to_string(), "2");
    assert_eq!(bare_in_task(3).await.to_string(), "3");
    assert_eq!(bare_and_blocking(4).to_string(), "busy: false");
    assert_eq!(format!("{:?}", bare_and_skipped(7).await), "None");
}
