#![allow(deprecated)]
#![allow(unused)]
use std::collections::{BTreeMap, HashMap};

use cache_lock::{LockError, cache_lock};

struct Json<T>(T);

#[cache_lock(prefix = "item", keys = &basket)]
async fn borrowed(basket: HashMap<u64, u32>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "item", keys = basket.iter())]
async fn extracted(Json(basket): Json<BTreeMap<u64, u32>>) -> Result<(), LockError> {
    Ok(())
}

type Lines = BTreeMap<u64, u32>;

struct Order {
    lines: HashMap<u64, u32>,
}

#[cache_lock(prefix = "item", keys = &order.lines)]
async fn in_a_field(order: &Order) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "item", keys = lines.iter().filter(|(_, count)| **count > 0))]
async fn behind_an_alias(lines: &Lines) -> Result<(), LockError> {
    Ok(())
}

// The rest compile.

#[cache_lock(prefix = "item", keys = basket.keys())]
async fn items(basket: &HashMap<u64, u32>) -> Result<(), LockError> {
    Ok(())
}

#[cache_lock(prefix = "seat", keys = &seats)]
async fn pairs(seats: Vec<(u64, u32)>) -> Result<(), LockError> {
    Ok(())
}

fn main() {}
