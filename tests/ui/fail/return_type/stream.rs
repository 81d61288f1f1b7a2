#![allow(deprecated, unused)]
use cache_lock::{LockError, cache_lock};
use futures_util::{Stream, stream};

type Rows = stream::Repeat<u8>;

#[cache_lock(prefix = "stock")]
async fn opaque() -> Result<impl Stream<Item = u8>, LockError> {
    Ok(stream::repeat(1))
}

#[cache_lock(prefix = "stock")]
async fn future() -> Result<impl Future<Output = u8>, LockError> {
    Ok(async { 1 })
}

#[cache_lock(prefix = "stock")]
async fn named() -> Result<Rows, LockError> {
    Ok(stream::repeat(1))
}

#[cache_lock(prefix = "stock", on_drop = "finish")]
async fn nested() -> Result<Option<(u64, Rows)>, LockError> {
    Ok(None)
}

#[cache_lock(prefix = "stock", key = "")]
async fn generic<S: Stream>(rows: S) -> Result<S, LockError> {
    Ok(rows)
}

fn main() {}
