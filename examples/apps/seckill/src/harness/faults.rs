//! An inventory that stalls or crashes, so that no purchase needs a hook for `--stall` and
//! `--crash-after`.

use std::collections::HashSet;
use std::time::Duration;

use cache_lock::LockGuard;
use tokio::sync::watch;

use super::cli::Step;
use crate::sale::inventory::{Inventory, Result};
use crate::sale::model::{Item, Order};

/// The lease of the buyer that freezes ends within this time.
const FREEZE: Duration = Duration::from_millis(1500);

/// The buyer that freezes wakes up after this time even if no other buyer has bought.
const LONGEST_FREEZE: Duration = Duration::from_mins(1);

/// The inventory as one purchase sees it.
#[derive(Debug, Clone)]
pub(super) struct WithFaults<I> {
    pub(super) inventory: I,
    /// If it is present, the purchase freezes before it writes the stock, and reports that here.
    pub(super) asleep: Option<watch::Sender<bool>>,
    /// Aborts the process as soon as the purchase completes this step.
    pub(super) crash_after: Option<Step>,
}

impl<I: Inventory> WithFaults<I> {
    /// Sleeps for longer than the lease, and until the stock differs from what the purchase has read.
    async fn freeze_if_stalled(&self, item_id: &str, read_stock: i64) -> Result<()> {
        let Some(asleep) = &self.asleep else { return Ok(()) };

        asleep.send_replace(true);
        tokio::time::sleep(FREEZE).await;

        // The write is stale only after a write of a later holder. On a slow machine that may
        // take a while.
        let others_bought = async {
            while self.inventory.item(item_id).await?.stock == read_stock {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        tokio::time::timeout(LONGEST_FREEZE, others_bought).await.unwrap_or(Ok(()))
    }

    async fn step<T>(&self, step: Step, request: impl Future<Output = Result<T>>) -> Result<T> {
        let value = request.await?;

        if self.crash_after == Some(step) {
            // No destructor runs and nothing is flushed, as with kill -9.
            std::process::abort();
        }
        Ok(value)
    }
}

impl<I: Inventory> Inventory for WithFaults<I> {
    async fn claim(&self, lock: &LockGuard, id: &str) -> Result<Item> {
        self.step(Step::Claim, self.inventory.claim(lock, id)).await
    }

    async fn write_stock(&self, id: &str, stock: i64) -> Result<()> {
        self.freeze_if_stalled(id, stock + 1).await?;
        self.step(Step::ItemUpdate, self.inventory.write_stock(id, stock)).await
    }

    async fn sell(&self, lock: &LockGuard, stock: i64, order: &Order) -> Result<()> {
        self.freeze_if_stalled(&order.item, stock + 1).await?;
        self.step(Step::ItemUpdate, self.inventory.sell(lock, stock, order)).await
    }

    async fn sell_group(
        &self,
        lock: &LockGuard,
        id: &str,
        stock: i64,
        orders: &[Order],
    ) -> Result<()> {
        self.freeze_if_stalled(id, stock + orders.len() as i64).await?;
        self.step(Step::ItemUpdate, self.inventory.sell_group(lock, id, stock, orders)).await
    }

    async fn insert_order(&self, order: &Order) -> Result<()> {
        self.step(Step::OrderInsert, self.inventory.insert_order(order)).await
    }

    async fn insert_orders(&self, orders: &[Order]) -> Result<()> {
        self.step(Step::OrderInsert, self.inventory.insert_orders(orders)).await
    }

    // The other requests have no faults.

    async fn add_items(&self, items: &[Item]) -> Result<()> {
        self.inventory.add_items(items).await
    }

    async fn item(&self, id: &str) -> Result<Item> {
        self.inventory.item(id).await
    }

    async fn take_piece(&self, id: &str) -> Result<bool> {
        self.inventory.take_piece(id).await
    }

    async fn clear_pending(&self, order: &Order) -> Result<bool> {
        self.inventory.clear_pending(order).await
    }

    async fn has_order(&self, id: &str) -> Result<bool> {
        self.inventory.has_order(id).await
    }

    async fn clear_pending_group(&self, order: &Order) -> Result<bool> {
        self.inventory.clear_pending_group(order).await
    }

    async fn existing_orders(&self, orders: &[Order]) -> Result<HashSet<String>> {
        self.inventory.existing_orders(orders).await
    }

    async fn orders_of(&self, item: &str) -> Result<Vec<Order>> {
        self.inventory.orders_of(item).await
    }

    async fn discard(&self) -> Result<()> {
        self.inventory.discard().await
    }
}
