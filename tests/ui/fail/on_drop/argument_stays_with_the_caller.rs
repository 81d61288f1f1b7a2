#![deny(deprecated)]
#![allow(unused)]
use cache_lock::{LockError, cache_lock};
use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};

struct Job {
    id: u64,
    permit: OwnedSemaphorePermit,
}

#[cache_lock(prefix = "job", key = "", on_drop = "finish")]
async fn rest(Job { id, .. }: Job) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", key = "", on_drop = "finish")]
async fn part((id, _): (u64, OwnedSemaphorePermit)) -> Result<(), LockError> {
    Ok(())
}

#[async_trait::async_trait]
trait Worker {
    #[cache_lock(prefix = "job", key = "{id}", on_drop = "finish")]
    async fn boxed(Job { id, .. }: Job) -> Result<(), LockError> {
        Ok(())
    }
}

// The rest have no warning.

#[cache_lock(prefix = "job", key = "", on_drop = "finish")]
async fn moved(_: OwnedSemaphorePermit, _: SemaphorePermit<'static>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "job", key = "", on_drop = "finish")]
async fn plain_data((id, _): (u64, String)) -> Result<(), LockError> {
    Ok(())
}

struct Json<T>(T);
struct State<T>(T);
struct App;
struct Order {
    id: u64,
    note: String,
}

#[cache_lock(prefix = "job", key = "{id}", on_drop = "finish")]
async fn extractors(State(_): State<App>, Json(Order { id, .. }): Json<Order>) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
