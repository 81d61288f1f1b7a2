//! The purchase of release 8673af64 beside the current shop.

use cache_lock::LockManager;
use tokio::sync::Semaphore;

use crate::client::{buy, buy_until_confirmed};
use crate::released::{Order, Outcome, sell};
use crate::servers::{Fault, Servers};

/// Returns whether this request has placed the order.
async fn buy_from_old_shop(servers: &Servers, locks: &LockManager, buyer: usize) -> bool {
    static PLACES: Semaphore = Semaphore::const_new(500);
    let place = PLACES.try_acquire().expect("a place is free");

    let order = Order { id: format!("1/{buyer}"), item: 1, buyer: buyer.to_string(), quantity: 1 };
    let outcomes = locks.scope(sell(servers.db.clone(), place, 1, vec![order])).await;
    matches!(outcomes.expect("the servers run")[0], Outcome::Placed)
}

#[tokio::test(flavor = "multi_thread")]
async fn old_and_new_shops_recognise_each_others_orders() {
    let Some(servers) = Servers::start().await else { return };
    let locks = LockManager::connect(&servers.redis.url()).await.expect("Redis runs");
    let (_new, address) = servers.shop();

    for buyer in 0..20 {
        let (is_placed, status) =
            tokio::join!(buy_from_old_shop(&servers, &locks, buyer), buy(&address, 1, buyer + 100));
        assert_eq!((is_placed, status), (true, Some(201)));

        let (is_placed, status) =
            tokio::join!(buy_from_old_shop(&servers, &locks, buyer + 100), buy(&address, 1, buyer));
        assert_eq!((is_placed, status), (false, Some(200)));
    }

    assert_eq!(servers.books(1).await, (960, 40));
}

/// This is the case for which the README has an upgrade step.
#[tokio::test(flavor = "multi_thread")]
async fn retry_on_an_old_shop_after_a_crash_makes_one_order_but_lowers_the_stock_twice() {
    let Some(servers) = Servers::start().await else { return };
    let locks = LockManager::connect(&servers.redis.url()).await.expect("Redis runs");

    let victim = servers.victim().await;
    victim.mongo.hold_from("$merge");
    tokio::spawn(buy(&victim.address, 1, 0));
    victim.fail(Fault::Killed);
    assert!(buy_from_old_shop(&servers, &locks, 0).await);

    let (_new, address) = servers.shop();
    buy_until_confirmed(&address, 1, 0).await;
    assert_eq!(servers.books(1).await, (998, 1));
}
