#![allow(unused)]
use std::pin::Pin;

use cache_lock::{LockError, cache_lock};

type Done = Result<(), LockError>;

#[cache_lock(prefix = "seat", key = "{id}")]
fn part(id: (u8, u8)) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let (_, id) = id;
        Ok(())
    })
}

#[cache_lock(prefix = "seat", key = "{id}")]
fn unwrapped(id: Option<u8>) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let Some(id) = id else { return Ok(()) };
        Ok(())
    })
}

#[cache_lock(prefix = "seat", key = "{id}")]
fn coerced(id: &'static String) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let id: &str = id;
        Ok(())
    })
}

#[cache_lock(prefix = "seat", key = "{id}")]
fn after_a_move(id: (u8, u8), note: String) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let text = note;
        let (_, id) = { id };
        Ok(())
    })
}

#[cache_lock(prefix = "seat")]
fn marked(#[lock_key] id: (u8, u8)) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let (_, id) = id;
        Ok(())
    })
}

#[cache_lock(prefix = "seat", keys = ids)]
fn in_an_expression(ids: [[u8; 2]; 2]) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let [_, ids] = ids;
        Ok(())
    })
}

#[cache_lock(prefix = "seat", key = "{id}")]
fn no_parameter(seat: (u8, u8)) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let (_, id) = seat;
        Ok(())
    })
}

// The rest compile.

#[cache_lock(prefix = "seat", key = "{id}")]
fn another_name(id: (u8, u8)) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let (_, seat) = id;
        Ok(())
    })
}

#[cache_lock(prefix = "seat", key = "{id}")]
fn not_in_the_key(id: u8, seat: (u8, u8)) -> Pin<Box<dyn Future<Output = Done>>> {
    Box::pin(async move {
        let (_, seat) = seat;
        Ok(())
    })
}

fn main() {}
