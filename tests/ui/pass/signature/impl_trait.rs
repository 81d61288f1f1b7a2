use cache_lock::{LockError, LockKeyPart, LockManager, cache_lock};

use std::fmt::{Debug, Display};

#[cache_lock(prefix = "argument", key = "{part}")]
async fn argument(part: impl LockKeyPart + Debug) -> Result<String, LockError> {
    Ok(format!("{part:?}"))
}

#[cache_lock(prefix = "result", key = "{id}")]
async fn result(id: u64) -> Result<impl Display, LockError> {
    if id == 0 {
        return Ok(String::from("none"));
    }
    Ok(id.to_string())
}

#[cache_lock(prefix = "nested")]
async fn nested() -> Result<Vec<impl Display>, LockError> {
    Ok(vec![1, 2])
}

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

async fn check_or_else() {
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

async fn check() {
    assert_eq!(argument("a").await.unwrap(), "\"a\"");
    assert_eq!(result(0).await.unwrap().to_string(), "none");
    assert_eq!(result(1).await.unwrap().to_string(), "1");
    assert_eq!(nested().await.unwrap()[1].to_string(), "2");
}

#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    LockManager::in_memory().scope(check()).await;
    check_or_else().await;
}
