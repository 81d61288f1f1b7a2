//! The shop, and the steps that its purchases share. The purchases are in `shop/purchases.rs`.

mod purchases;

use std::time::Duration;

use cache_lock::{LockError, LockGuard, LockOptions, OnLost};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

pub use self::purchases::settle;
use self::purchases::{buy, buy_combined, buy_fenced, buy_in_fleet, copy_of_buy_with_faults};
use crate::cli::{Mode, Step};
use crate::inventory::{Inventory, InventoryError};
use crate::model::{Item, Order};

/// How a purchase ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purchase {
    /// The buyer has a unit, and the order is stored.
    Bought,
    /// The item is sold out.
    SoldOut,
}

/// Why a purchase failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum PurchaseError {
    /// The lock was not acquired, or was lost during the purchase.
    #[error(transparent)]
    Lock(#[from] LockError),
    /// The database failed.
    #[error(transparent)]
    Inventory(#[from] InventoryError),
}

impl PurchaseError {
    /// Describes the error without the buyer and the elapsed time, so that equal failures can be
    /// counted together.
    #[must_use]
    pub fn reason(&self) -> String {
        match self {
            Self::Lock(LockError::Contended { .. }) => {
                "no lock: others held it until the timeout".to_owned()
            }
            Self::Lock(LockError::Backend { source, .. }) => format!("no lock: {source}"),
            Self::Lock(LockError::Lost { reason, .. }) => format!("the lock was lost: {reason}"),
            // The cause names the item and the fencing token, so it differs between groups.
            Self::Lock(LockError::GroupFailed { .. }) => "the buyer's group failed".to_owned(),
            Self::Lock(error) => error.to_string(),
            Self::Inventory(error) => error.reason(),
        }
    }
}

/// What a buyer does between reading the stock and writing it.
#[derive(Debug)]
pub enum Pause {
    /// Sleeps for the configured think time.
    Think,
    /// Sleeps for longer than the lease, and until another buyer has bought.
    Freeze {
        /// Set to `true` when the buyer falls asleep.
        asleep: watch::Sender<bool>,
    },
}

impl Pause {
    /// The lease of a purchase. A frozen buyer behaves like a paused process: it does not renew its
    /// lease, and continues after the lease has expired.
    fn lease(&self) -> LockOptions {
        let options = LockOptions::new();
        match self {
            Self::Think => options.expire(Duration::from_secs(5)),
            Self::Freeze { .. } => {
                options.expire(Duration::from_secs(1)).renew(false).on_lost(OnLost::Finish)
            }
        }
    }
}

/// How the stock is divided among a group of buyers.
struct Allocation {
    /// The result for each buyer.
    purchases: Vec<Purchase>,
    /// The orders that are not stored yet.
    orders: Vec<Order>,
    stock_left: i64,
}

/// The lease of the buyer that freezes ends within this time.
const FREEZE: Duration = Duration::from_millis(1500);

/// The buyer that freezes wakes up after this time even if no other buyer has bought.
const LONGEST_FREEZE: Duration = Duration::from_secs(60);

/// The inventory and how its buyers behave.
#[derive(Debug, Clone)]
pub struct Shop<I> {
    /// Items and orders.
    pub inventory: I,
    /// Time between reading the stock and writing it.
    pub think: Duration,
    /// Aborts the process as soon as a purchase completes this step.
    pub crash_after: Option<Step>,
}

impl<I: Inventory> Shop<I> {
    /// Buys a unit of `item_id` under the protection of `mode`.
    ///
    /// # Errors
    /// See [`PurchaseError`].
    ///
    /// # Cancel safety
    /// A purchase that is dropped may have happened, in part or in full; in the modes with fencing,
    /// the next holder completes it.
    pub async fn buy(
        &self,
        mode: Mode,
        item_id: &str,
        buyer: u32,
        pause: Pause,
    ) -> Result<Purchase, PurchaseError> {
        let is_stalled = matches!(pause, Pause::Freeze { .. });
        let injects_fault = is_stalled || self.crash_after.is_some();

        Ok(match mode {
            // `buy` has no hooks for faults, so `--stall` and `--crash-after` run a copy that does.
            Mode::Lock if injects_fault => {
                copy_of_buy_with_faults(self, mode, item_id, buyer, pause).await?
            }
            Mode::Lock => buy(self, item_id, buyer).await?,
            Mode::Naive => copy_of_buy_with_faults(self, mode, item_id, buyer, pause).await?,
            Mode::Fenced => buy_fenced(self, item_id, buyer, pause).await?,
            Mode::Atomic => self.update_if_available(item_id, buyer).await?,
            Mode::Combined => {
                buy_combined(self.clone(), item_id.to_owned(), vec![buyer], pause).await?[0]
            }
            Mode::Fleet => {
                buy_in_fleet(self.clone(), item_id.to_owned(), vec![buyer], pause).await?[0]
            }
        })
    }

    /// Raises the fence, reads the item and completes its pending orders. The fence must be raised
    /// first, or a stale holder could still write between this holder's read and its write.
    async fn claim_and_settle(&self, lock: &LockGuard, id: &str) -> Result<Item, InventoryError> {
        let item = self.inventory.claim(lock, id).await?;
        self.abort_if_crash_after(Step::Claim);

        if let Some(order) = &item.pending {
            self.complete(order).await?;
        }
        self.complete_group(&item.pending_group).await?;
        Ok(item)
    }

    /// Inserts a pending order, and only then clears it from its item. Both steps may run twice,
    /// under different holders, and need no fence: the order's `_id` is unique, and only this order
    /// is cleared.
    async fn complete(&self, order: &Order) -> Result<(), InventoryError> {
        self.inventory.insert_order(order).await?;
        self.abort_if_crash_after(Step::OrderInsert);
        // If the order is no longer pending, another holder has completed it.
        self.inventory.clear_pending(order).await?;
        Ok(())
    }

    /// Like `complete`, for a group. Any of its orders identifies the group, since no order is sold
    /// twice.
    async fn complete_group(&self, orders: &[Order]) -> Result<(), InventoryError> {
        let Some(first) = orders.first() else { return Ok(()) };
        self.inventory.insert_orders(orders).await?;
        self.abort_if_crash_after(Step::OrderInsert);
        self.inventory.clear_pending_group(first).await?;
        Ok(())
    }

    /// Gives a unit to each buyer in turn, until the stock runs out. It writes nothing.
    async fn allocate(
        &self,
        lock: &LockGuard,
        item: &Item,
        buyers: &[u32],
    ) -> Result<Allocation, InventoryError> {
        let token = Some(lock.token().as_i64());
        let wanted: Vec<_> =
            buyers.iter().map(|&buyer| Order::new(&item.id, buyer, token)).collect();
        // A buyer may have bought in an earlier group, or be in this group twice.
        let mut served = self.inventory.existing_orders(&wanted).await?;

        let mut stock_left = item.stock;
        let mut orders = Vec::new();
        let mut purchases = Vec::new();
        for order in wanted {
            if served.contains(&order.id) {
                purchases.push(Purchase::Bought);
            } else if stock_left < 1 {
                purchases.push(Purchase::SoldOut);
            } else {
                stock_left -= 1;
                served.insert(order.id.clone());
                orders.push(order);
                purchases.push(Purchase::Bought);
            }
        }

        Ok(Allocation { purchases, orders, stock_left })
    }

    async fn update_if_available(
        &self,
        item_id: &str,
        buyer: u32,
    ) -> Result<Purchase, PurchaseError> {
        self.think().await;
        if !self.inventory.take_piece(item_id).await? {
            return Ok(Purchase::SoldOut);
        }

        self.inventory.insert_order(&Order::new(item_id, buyer, None)).await?;
        Ok(Purchase::Bought)
    }

    /// Stands for the work between the read and the writes.
    async fn think(&self) {
        // Even a sleep of zero would wait for the timer's next tick.
        if !self.think.is_zero() {
            tokio::time::sleep(self.think).await;
        }
    }

    async fn think_or_freeze(&self, pause: Pause, read: &Item) -> Result<(), InventoryError> {
        let Pause::Freeze { asleep } = pause else {
            self.think().await;
            return Ok(());
        };

        asleep.send_replace(true);
        tokio::time::sleep(FREEZE).await;

        // The write is stale only after a write of a later holder. On a slow machine that may
        // take a while.
        let others_bought = async {
            while self.inventory.item(&read.id).await?.stock == read.stock {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            Ok(())
        };
        tokio::time::timeout(LONGEST_FREEZE, others_bought).await.unwrap_or(Ok(()))
    }

    fn abort_if_crash_after(&self, step: Step) {
        if self.crash_after == Some(step) {
            // No destructor runs and nothing is flushed, as with kill -9.
            std::process::abort();
        }
    }
}
