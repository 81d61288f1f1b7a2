//! Both inventories behave alike, and a purchase calls their operations in the right order.

use std::{assert_matches, time::Duration};

use cache_lock::{LockGuard, LockManager, LockOptions};
use seckill::harness::cli::Mode;
use seckill::harness::shop::{Pause, Shop};
use seckill::sale::inventory::{Inventory, InventoryError, LocalInventory};
use seckill::sale::model::{Item, Order};
use tokio::sync::watch;

const ITEM: &str = "item";

#[cfg(feature = "mongodb")]
pub(crate) async fn mongodb() -> seckill::sale::inventory::MongoInventory {
    use mongodb::{Client, bson::oid::ObjectId};
    use seckill::sale::inventory::MongoInventory;
    use test_support::MongoServer;

    let client = Client::with_uri_str(MongoServer::start().uri()).await.expect("it is reachable");
    MongoInventory::new(client.database(&format!("seckill_test_{}", ObjectId::new().to_hex())))
}

/// Acquires the item's lock on a new, independent manager. Each call gets a higher fencing token.
pub(crate) async fn holder() -> LockGuard {
    let held = LockManager::in_memory().acquire(ITEM, &LockOptions::new()).await;
    held.expect("it is free")
}

pub(crate) fn is_refused<T>(written: &seckill::sale::inventory::Result<T>) -> bool {
    matches!(written, Err(InventoryError::Fence(error)) if error.is_stale())
}

async fn keeps_its_promises(inventory: impl Inventory) -> seckill::sale::inventory::Result<()> {
    inventory.add_items(&[Item::new(ITEM.to_owned(), 3)]).await?;
    inventory.item("another").await.expect_err("there is none");
    inventory.write_stock("another", 1).await.expect_err("there is none");

    // One unit at a time, while there are any.
    assert!(inventory.take_piece(ITEM).await?);
    inventory.write_stock(ITEM, 1).await?;
    assert!(inventory.take_piece(ITEM).await?);
    assert!(!inventory.take_piece(ITEM).await?);
    assert_eq!(inventory.item(ITEM).await?.stock, 0);
    inventory.write_stock(ITEM, 3).await?;

    // A claim fences off older holders only.
    let older = holder().await;
    let newer = holder().await;
    let token = newer.token().as_i64();
    let claimed = inventory.claim(&newer, ITEM).await?;
    assert_eq!((claimed.stock, claimed.fence), (3, token));
    assert!(is_refused(&inventory.claim(&older, ITEM).await));
    let stale = Order::new(ITEM, 1, Some(older.token().as_i64()));
    assert!(is_refused(&inventory.sell(&older, 2, &stale).await));
    assert_eq!(inventory.item(ITEM).await?, claimed, "a refused write does nothing");

    // An item that was deleted during its purchase is not sold.
    let deleted = Order::new("deleted", 1, Some(token));
    let alone = inventory.sell(&newer, 2, &deleted).await;
    let in_a_group = inventory.sell_group(&newer, "deleted", 2, &[deleted]).await;
    for sold in [alone, in_a_group] {
        assert_matches!(sold, Err(InventoryError::UnknownItem(_)));
    }

    // Selling is idempotent.
    let order = Order::new(ITEM, 2, Some(token));
    for _ in 0..2 {
        inventory.sell(&newer, 2, &order).await?;
        let item = inventory.item(ITEM).await?;
        assert_eq!((item.stock, item.pending), (2, Some(order.clone())));
    }

    // So is inserting an order: the first insert wins.
    assert!(!inventory.has_order(&order.id).await?);
    inventory.insert_order(&order).await?;
    inventory.insert_order(&Order { token: Some(9), ..order.clone() }).await?;
    assert!(inventory.has_order(&order.id).await?);
    assert_eq!(inventory.orders_of(ITEM).await?, std::slice::from_ref(&order));
    assert_eq!(inventory.orders_of("another").await?, []);

    // Only this order is cleared.
    assert!(!inventory.clear_pending(&stale).await?);
    assert_eq!(inventory.item(ITEM).await?.pending, Some(order.clone()));
    assert!(inventory.clear_pending(&order).await?);
    assert_eq!(inventory.item(ITEM).await?.pending, None);
    assert!(!inventory.clear_pending(&order).await?);

    inventory.discard().await?;
    inventory.item(ITEM).await.expect_err("all is gone");
    Ok(())
}

#[tokio::test]
async fn the_local_inventory_meets_the_contract() {
    keeps_its_promises(LocalInventory::default()).await.expect("it cannot fail");
}

#[cfg(feature = "mongodb")]
#[tokio::test]
async fn the_mongodb_inventory_meets_the_contract() {
    keeps_its_promises(mongodb().await).await.expect("the server responds");
}

fn shop(inventory: LocalInventory) -> Shop<LocalInventory> {
    Shop { inventory, think: Duration::ZERO, crash_after: None }
}

/// Otherwise a holder whose lease has expired could write between the new holder's read and its
/// write.
#[tokio::test]
async fn older_holders_are_shut_out_before_the_stock_is_read() {
    let locks = LockManager::in_memory();
    let inventory = LocalInventory::default();
    inventory.add_items(&[Item::new(ITEM.to_owned(), 3)]).await.expect("it cannot fail");
    let shop = shop(inventory.clone());
    let older = holder().await;

    let (asleep, mut has_read) = watch::channel(false);
    let buys = locks.scope(shop.buy(Mode::Fenced, ITEM, 1, Pause::Freeze { asleep }));
    let late_write = async {
        has_read.wait_for(|asleep| *asleep).await.expect("it buys");
        inventory.sell(&older, 2, &Order::new(ITEM, 2, None)).await
    };
    let written = tokio::select! {
        bought = buys => panic!("nobody else has bought, so it sleeps on: {bought:?}"),
        written = late_write => written,
    };
    assert!(is_refused(&written), "{written:?}");
}

/// A buyer retries after its response was lost.
#[tokio::test]
async fn a_buyer_who_retries_has_one_order_and_one_unit() {
    let locks = LockManager::in_memory();
    let inventory = LocalInventory::default();
    inventory.add_items(&[Item::new(ITEM.to_owned(), 3)]).await.expect("it cannot fail");
    let shop = shop(inventory.clone());
    for _ in 0..2 {
        let bought = locks.scope(shop.buy(Mode::Fenced, ITEM, 1, Pause::Think)).await;
        assert_eq!(bought.expect("nobody is in the way"), seckill::sale::Purchase::Bought);
    }
    assert_eq!(inventory.item(ITEM).await.expect("it is there").stock, 2);
    assert_eq!(inventory.orders_of(ITEM).await.expect("it cannot fail").len(), 1);
}
