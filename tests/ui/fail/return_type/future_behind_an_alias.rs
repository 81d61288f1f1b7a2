#![allow(deprecated)]
#![allow(unused)]
use std::pin::Pin;

use cache_lock::{LockError, cache_lock};

type Reply = Pin<Box<dyn Future<Output = Result<u8, LockError>>>>;

fn refuse(error: LockError) -> Reply {
    Box::pin(async { Err(error) })
}

#[cache_lock(prefix = "stock", or_else = refuse)]
fn boxes() -> Reply {
    Box::pin(async { Ok(1) })
}

#[cache_lock(prefix = "stock")]
fn wraps() -> Result<Reply, LockError> {
    Ok(boxes())
}

// This one compiles.
#[cache_lock(prefix = "stock")]
fn blocks(runtime: &tokio::runtime::Runtime) -> Result<u8, LockError> {
    Ok(runtime.block_on(Box::pin(async { 1 })))
}

fn main() {}
