#![deny(deprecated)]
#![allow(unused)]
use std::{
    pin::Pin,
    sync::{Arc, Mutex},
};

use cache_lock::{LockError, cache_lock};

#[cache_lock(prefix = "stock")]
fn reads(stock: &Mutex<u8>) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let left = stock.lock().unwrap().clone();
    Box::pin(async move { Ok(left) })
}

#[cache_lock(prefix = "stock")]
fn returns_early(is_open: bool) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    if !is_open {
        return Box::pin(async { Ok(0) });
    }
    Box::pin(async move { Ok(1) })
}

#[cache_lock(prefix = "stock", key = "{item}")]
fn key_from_the_body(item: Option<u8>) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    Box::pin(async move {
        let Some(item) = item else { return Ok(0) };
        Ok(item)
    })
}

#[cache_lock(prefix = "stock", key = "{item}")]
fn shadowed_key(item: u8, other: u8) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    Box::pin(async move {
        let item = other;
        Ok(item)
    })
}

// This one has no warning.
#[cache_lock(prefix = "stock", key = "{name}")]
fn clones(name: &str, shop: &(Arc<u8>, u8)) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let name = name.to_owned();
    let (stock, limit) = (Arc::clone(&shop.0), shop.1);
    let whole = (*shop).clone();
    Box::pin(async move { Ok(*stock) })
}

fn main() {}
