//! The purchases that use `#[cache_lock]`.
//!
//! `pause.lease()` is a renewed lease of 5 s, except for the buyer that `--stall` freezes.

use cache_lock::{LockGuard, cache_lock};

use super::{Pause, Purchase, PurchaseError, Shop};
use crate::cli::{Mode, Step};
use crate::inventory::Inventory;
use crate::model::Order;

/// The mode `lock`: a read and two writes, which are safe only with exclusive access.
#[cache_lock(prefix = "seckill", key = "{item_id}", timeout = "120s", expire = "5s")]
pub(super) async fn buy<I: Inventory>(
    shop: &Shop<I>,
    item_id: &str,
    buyer: u32,
) -> Result<Purchase, PurchaseError> {
    let item = shop.inventory.item(item_id).await?;
    if item.stock < 1 {
        return Ok(Purchase::SoldOut);
    }

    shop.think().await;

    shop.inventory.write_stock(item_id, item.stock - 1).await?;
    shop.inventory.insert_order(&Order::new(item_id, buyer, None)).await?;
    Ok(Purchase::Bought)
}

/// The steps of [`buy`] with faults: the mode `naive` omits the lock, `--stall` freezes a buyer, and
/// `--crash-after` aborts the process.
#[cache_lock(
    prefix = "seckill", key = "{item_id}", timeout = "120s", options = pause.lease(),
    when = mode != Mode::Naive
)]
pub(super) async fn copy_of_buy_with_faults<I: Inventory>(
    shop: &Shop<I>,
    mode: Mode,
    item_id: &str,
    buyer: u32,
    pause: Pause,
) -> Result<Purchase, PurchaseError> {
    let item = shop.inventory.item(item_id).await?;
    if item.stock < 1 {
        return Ok(Purchase::SoldOut);
    }

    shop.think_or_freeze(pause, &item).await?;

    shop.inventory.write_stock(item_id, item.stock - 1).await?;
    shop.abort_if_crash_after(Step::ItemUpdate);
    shop.inventory.insert_order(&Order::new(item_id, buyer, None)).await?;
    shop.abort_if_crash_after(Step::OrderInsert);
    Ok(Purchase::Bought)
}

/// The mode `fenced`, which is safe even if the lock is lost. The fence rejects a stale holder's
/// writes, and the next holder completes any pending order.
#[cache_lock(
    prefix = "seckill", key = "{item_id}", timeout = "120s", options = pause.lease(),
    bind = lock
)]
pub(super) async fn buy_fenced<I: Inventory>(
    shop: &Shop<I>,
    item_id: &str,
    buyer: u32,
    pause: Pause,
) -> Result<Purchase, PurchaseError> {
    let item = shop.claim_and_settle(lock, item_id).await?;
    let order = Order::new(item_id, buyer, Some(lock.token().as_i64()));

    // The buyer may be retrying after an error that left the outcome unknown.
    if shop.inventory.has_order(&order.id).await? {
        return Ok(Purchase::Bought);
    }
    if item.stock < 1 {
        return Ok(Purchase::SoldOut);
    }

    shop.think_or_freeze(pause, &item).await?;

    shop.inventory.sell(lock, item.stock - 1, &order).await?;
    shop.abort_if_crash_after(Step::ItemUpdate);
    shop.complete(&order).await?;
    Ok(Purchase::Bought)
}

/// The mode `combined`: the fenced steps, once for all buyers that wait in this process.
#[cache_lock(
    prefix = "seckill", key = "{item_id}", timeout = "120s", options = pause.lease(),
    bind = lock, combine = buyers
)]
pub(super) async fn buy_combined<I: Inventory>(
    #[lock_shared] shop: Shop<I>,
    item_id: String,
    buyers: Vec<u32>,
    #[lock_shared] pause: Pause,
) -> Result<Vec<Purchase>, PurchaseError> {
    buy_as_group(&shop, lock, &item_id, &buyers, pause).await
}

/// The mode `fleet`: the same body, once for the buyers that wait in all processes.
#[cache_lock(
    prefix = "seckill", key = "{item_id}", timeout = "120s", options = pause.lease(),
    bind = lock, combine = buyers, fleet = "buy-v1"
)]
pub(super) async fn buy_in_fleet<I: Inventory>(
    #[lock_shared] shop: Shop<I>,
    item_id: String,
    buyers: Vec<u32>,
    #[lock_shared] pause: Pause,
) -> Result<Vec<Purchase>, PurchaseError> {
    buy_as_group(&shop, lock, &item_id, &buyers, pause).await
}

async fn buy_as_group<I: Inventory>(
    shop: &Shop<I>,
    lock: &LockGuard,
    item_id: &str,
    buyers: &[u32],
    pause: Pause,
) -> Result<Vec<Purchase>, PurchaseError> {
    let item = shop.claim_and_settle(lock, item_id).await?;
    let group = shop.allocate(lock, &item, buyers).await?;

    if !group.orders.is_empty() {
        shop.think_or_freeze(pause, &item).await?;
        shop.inventory.sell_group(lock, item_id, group.stock_left, &group.orders).await?;
        shop.abort_if_crash_after(Step::ItemUpdate);
        shop.complete_group(&group.orders).await?;
    }

    Ok(group.purchases)
}

/// Completes any orders that the last holder left pending. Call this before the audit.
///
/// # Errors
/// See [`PurchaseError`].
#[cache_lock(prefix = "seckill", key = "{item_id}", timeout = "120s", expire = "5s", bind = lock)]
pub async fn settle<I: Inventory>(shop: &Shop<I>, item_id: &str) -> Result<(), PurchaseError> {
    shop.claim_and_settle(lock, item_id).await?;
    Ok(())
}
