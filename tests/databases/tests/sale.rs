//! The flash sale sells its stock exactly once with the attribute, and oversells without it.

mod common;

use cache_lock::LockManager;
use test_support::{MongoServer, RedisServer, Running, wait_until};

use self::common::start;

const STOCK: i32 = 30;

/// Returns how many items a copy of the program sold, and the last stock that it saw.
fn sold_and_left(copy: Running) -> (i32, i32) {
    let output = copy.finish();
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let counts = output.stdout.trim().strip_prefix("sold ").expect("the final count");
    let (sold, left) = counts.split_once(", left ").expect("two numbers");
    (sold.parse().expect("a number"), left.parse().expect("a number"))
}

#[test]
fn two_copies_sell_the_stock_once() {
    let (redis, mongo) = (RedisServer::start(), MongoServer::private());
    // Hold the lock until both copies wait for it, so that their sales overlap.
    let locks = LockManager::builder().connect_lazy(&redis.url()).expect("a valid URL");
    let gate = locks.blocking().lock("stock:phone").expect("free");
    let copies = [(); 2].map(|()| start(env!("CARGO_BIN_EXE_flash-sale-locked"), &redis, &mongo));
    wait_until("both copies wait", || redis.cli(&["ZCARD", "stock:{stock:phone}:waiting"]) == "2");
    gate.release().expect("no failure");

    let [(first, left_by_first), (second, left_by_second)] = copies.map(sold_and_left);
    assert_eq!((first + second, left_by_first, left_by_second), (STOCK, 0, 0));
}

#[test]
fn without_the_attribute_it_oversells() {
    let (redis, mongo) = (RedisServer::start(), MongoServer::private());
    let copy = start(env!("CARGO_BIN_EXE_flash-sale-unlocked"), &redis, &mongo);
    let (sold, left) = sold_and_left(copy);
    assert!(sold > STOCK, "sold {sold}");
    assert_eq!(left, STOCK - sold);
}
