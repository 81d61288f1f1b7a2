#![allow(deprecated)]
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

#[cache_lock(prefix = "user", key = "{email}")]
fn normalised_key(email: String) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let email = email.to_lowercase();
    Box::pin(async move { Ok(1) })
}

#[cache_lock(prefix = "user", key = "{email}")]
fn changed_key(mut email: String) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    email.make_ascii_lowercase();
    Box::pin(async move { Ok(1) })
}

#[cache_lock(prefix = "stock")]
fn reads_in_a_macro(stock: &Mutex<u8>) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let text = format!("{left}", left = stock.lock().unwrap());
    Box::pin(async move { Ok(1) })
}

#[cache_lock(prefix = "user", key = "{email}")]
fn borrowed_key(mut email: String) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let text = &mut email;
    text.make_ascii_lowercase();
    Box::pin(async move { Ok(1) })
}

// This one compiles.
#[cache_lock(prefix = "stock", key = "{name}")]
fn clones(name: &str, shop: &(Arc<u8>, u8)) -> Pin<Box<dyn Future<Output = Result<u8, LockError>>>> {
    let owned = String::from(name);
    let text = format!("{name} {} {limit}", shop.0, limit = shop.1);
    let name = name.to_owned();
    let (stock, limit) = (Arc::clone(&shop.0), shop.1);
    let whole = (*shop).clone();
    Box::pin(async move { Ok(*stock) })
}

fn main() {}
