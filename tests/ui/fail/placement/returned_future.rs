use cache_lock::{LockError, cache_lock};

use std::{future::Future, pin::Pin};

#[cache_lock(prefix = "orders", on_lost = "finish")]
fn opaque() -> impl Future<Output = Result<(), LockError>> {
    async { Ok(()) }
}

#[cache_lock(prefix = "orders", on_lost = "finish")]
fn boxed() -> Pin<Box<dyn Future<Output = Result<(), LockError>>>> {
    let future = async { Ok(()) };
    Box::pin(future)
}

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[cache_lock(prefix = "orders")]
fn alias() -> BoxFuture<'static, Result<(), LockError>> {
    Box::pin(async move { Ok(()) })
}

fn main() {}
