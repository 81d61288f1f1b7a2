//! Calls the purchase of a mode, with the faults that the flags have selected.

use std::time::Duration;

use cache_lock::{LockOptions, OnLost, cache_lock};
use tokio::sync::watch;

use super::cli::{Mode, Step};
use super::faults::WithFaults;
use crate::sale::inventory::Inventory;
use crate::sale::{Purchase, PurchaseError};
use crate::sale::{atomic, fenced, groups, lock, naive};

/// A frozen buyer behaves like a paused process: it does not renew its lease, and continues after
/// the lease has expired.
const FROZEN_LEASE: LockOptions =
    LockOptions::new().expire(Duration::from_secs(1)).renew(false).on_lost(OnLost::Finish);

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
        let (think, lease, asleep) = match pause {
            Pause::Think => (self.think, fenced::LEASE, None),
            Pause::Freeze { asleep } => (Duration::ZERO, FROZEN_LEASE, Some(asleep)),
        };
        let freezes = asleep.is_some();
        let inventory = self.with_faults(asleep);

        match mode {
            Mode::Naive => naive::buy(&inventory, item_id, buyer, think).await,
            Mode::Lock if freezes => buy_under_frozen_lease(&inventory, item_id, buyer).await,
            Mode::Lock => lock::buy(&inventory, item_id, buyer, think).await,
            Mode::Fenced => fenced::buy(&inventory, item_id, buyer, think, lease).await,
            // It ignores `--stall` and `--crash-after`.
            Mode::Atomic => atomic::buy(&self.inventory, item_id, buyer, self.think).await,
            Mode::Combined => {
                let item_id = item_id.to_owned();
                Ok(groups::buy_combined(inventory, item_id, vec![buyer], think, lease).await?[0])
            }
            Mode::Fleet => {
                let item_id = item_id.to_owned();
                Ok(groups::buy_in_fleet(inventory, item_id, vec![buyer], think, lease).await?[0])
            }
        }
    }

    fn with_faults(&self, asleep: Option<watch::Sender<bool>>) -> WithFaults<I> {
        WithFaults { inventory: self.inventory.clone(), asleep, crash_after: self.crash_after }
    }
}

/// [`lock::buy`] has a fixed lease. This takes the same lock, and runs the same body.
#[cache_lock(prefix = "seckill", key = "{item_id}", timeout = "120s", options = FROZEN_LEASE)]
async fn buy_under_frozen_lease(
    inventory: &impl Inventory,
    item_id: &str,
    buyer: u32,
) -> Result<Purchase, PurchaseError> {
    naive::buy(inventory, item_id, buyer, Duration::ZERO).await
}

/// Completes any orders that the last holder left pending. Call this before the audit.
///
/// # Errors
/// See [`PurchaseError`].
pub async fn settle<I: Inventory>(shop: &Shop<I>, item_id: &str) -> Result<(), PurchaseError> {
    fenced::settle(&shop.with_faults(None), item_id).await
}
