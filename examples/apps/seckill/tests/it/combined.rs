//! The combined mode on both inventories, with groups of known buyers.

use std::fs;
use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use futures_util::future::{join, join_all};
use seckill::harness::cli::Mode;
use seckill::harness::log;
use seckill::harness::shop::{Pause, Shop};
use seckill::sale::Purchase::{Bought, SoldOut};
use seckill::sale::inventory::{Inventory, InventoryError, LocalInventory};
use seckill::sale::model::{Item, Order};
use seckill::sale::{Purchase, PurchaseError};
use tempfile::NamedTempFile;
use test_support::LONG_LEASE;
use tokio::sync::watch;
use tracing_subscriber::util::SubscriberInitExt;

use crate::inventory::{holder, is_refused};

const ITEM: &str = "item";

type Result<T = ()> = std::result::Result<T, PurchaseError>;

struct Sale<I> {
    shop: Shop<I>,
    locks: LockManager,
}

impl<I: Inventory> Sale<I> {
    async fn open(inventory: I, stock: i64) -> Result<Self> {
        inventory.add_items(&[Item::new(ITEM.to_owned(), stock)]).await?;
        let shop = Shop { inventory, think: Duration::ZERO, crash_after: None };
        Ok(Self { shop, locks: LockManager::in_memory() })
    }

    /// Holds the lock until all `buyers` wait for it, so that they form one group.
    async fn group(&self, buyers: &[u32], pause: impl Fn() -> Pause) -> Vec<Result<Purchase>> {
        let options = LockOptions::new().timeout(LONG_LEASE);
        let gate = self.locks.acquire(format!("seckill:{ITEM}"), &options).await;
        let buy = |&buyer| self.locks.scope(self.shop.buy(Mode::Combined, ITEM, buyer, pause()));
        join(join_all(buyers.iter().map(buy)), async { drop(gate.expect("it is free")) }).await.0
    }

    async fn buy(&self, buyers: &[u32]) -> Result<Vec<Purchase>> {
        self.group(buyers, || Pause::Think).await.into_iter().collect()
    }

    /// Asserts the stock and the buyers with an order, and that no order is pending.
    async fn close(self, stock: i64, buyers: &[u32]) -> Result {
        let item = self.shop.inventory.item(ITEM).await?;
        let orders = self.shop.inventory.orders_of(ITEM).await?;
        let mut sold: Vec<_> = orders.iter().map(|order| order.buyer).collect();
        sold.sort_unstable();
        assert_eq!((item.stock, &sold[..], item.pending_group), (stock, buyers, Vec::new()));
        Ok(self.shop.inventory.discard().await?)
    }
}

async fn repeated_buyer_gets_one_unit(inventory: impl Inventory) -> Result {
    let sale = Sale::open(inventory, 3).await?;
    assert_eq!(sale.buy(&[1, 1, 2]).await?, [Bought; 3]);
    assert_eq!(
        sale.buy(&[2, 3, 4, 3, 1, 4]).await?,
        [Bought, Bought, SoldOut, Bought, Bought, SoldOut]
    );
    assert_eq!(sale.locks.stats().groups, 2);
    sale.close(0, &[1, 2, 3]).await
}

async fn next_holder_completes_a_group_that_is_half_inserted(inventory: impl Inventory) -> Result {
    let killed = holder().await;
    let orders = [1, 2, 3].map(|buyer| Order::new(ITEM, buyer, Some(killed.token().as_i64())));
    let sale = Sale::open(inventory.clone(), 5).await?;
    inventory.sell_group(&killed, ITEM, 2, &orders).await?;
    inventory.insert_orders(&orders[..1]).await?;

    assert_eq!(sale.buy(&[3, 4]).await?, [Bought; 2]);
    sale.close(1, &[1, 2, 3, 4]).await
}

async fn stale_group_sells_nothing(inventory: impl Inventory) -> Result {
    let sale = Sale::open(inventory, 5).await?;
    let (asleep, mut has_read) = watch::channel(false);
    let frozen = sale.group(&[1, 2, 3], || Pause::Freeze { asleep: asleep.clone() });
    let later = async {
        has_read.wait_for(|asleep| *asleep).await.expect("the group starts");
        sale.buy(&[4]).await
    };
    let (frozen, later) = join(frozen, later).await;

    assert_eq!(later?, [Bought]);
    let reasons: Vec<_> =
        frozen.into_iter().map(|late| late.expect_err("it is stale").reason()).collect();
    assert_eq!(reasons, ["the buyer's group failed"; 3]);
    sale.close(4, &[4]).await
}

async fn stale_holder_leaves_a_newer_pending_group_alone(inventory: impl Inventory) -> Result {
    let older = holder().await;
    let newer = holder().await;
    let [own, others @ ..] = [1, 2, 3].map(|buyer| Order::new(ITEM, buyer, None));
    let sale = Sale::open(inventory.clone(), 5).await?;
    inventory.sell_group(&newer, ITEM, 3, &others).await?;

    assert!(!inventory.clear_pending_group(&own).await?);
    assert!(is_refused(&inventory.sell_group(&older, ITEM, 4, &[own]).await));
    let item = inventory.item(ITEM).await?;
    assert_eq!((item.stock, &item.pending_group[..]), (3, &others[..]));
    assert!(inventory.clear_pending_group(&others[0]).await?);
    sale.close(3, &[]).await
}

macro_rules! on_both_inventories {
    ($($test:ident),*) => {$(
        mod $test {
            #[tokio::test]
            async fn in_memory() -> super::Result {
                super::$test(super::LocalInventory::default()).await
            }

            #[cfg(feature = "mongodb")]
            #[tokio::test]
            async fn on_mongodb() -> super::Result {
                super::$test(crate::inventory::mongodb().await).await
            }
        }
    )*};
}

on_both_inventories!(
    repeated_buyer_gets_one_unit,
    next_holder_completes_a_group_that_is_half_inserted,
    stale_group_sells_nothing,
    stale_holder_leaves_a_newer_pending_group_alone
);

#[tokio::test]
async fn the_log_has_the_cause_of_a_failed_group() {
    let file = NamedTempFile::new().expect("the directory is writable");
    let _log = log::of_groups(file.reopen().expect("it exists")).set_default();

    let inventory = LocalInventory::default();
    let shop = Shop { inventory, think: Duration::ZERO, crash_after: None };
    let without_item = Sale { shop, locks: LockManager::in_memory() };
    let error = without_item.buy(&[1, 2]).await.expect_err("the item is missing");

    let log = fs::read_to_string(&file).expect("it is readable");
    let cause = InventoryError::UnknownItem(ITEM.to_owned()).to_string();
    assert_eq!(error.reason(), "the buyer's group failed");
    assert_eq!(log.matches(&cause).count(), 1, "{log}");
}
