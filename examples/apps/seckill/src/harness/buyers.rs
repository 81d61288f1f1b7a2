//! The buyers of one process.

use std::future::Future;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{Barrier, mpsc, watch};
use tokio::task::JoinSet;

use tokio::time::Instant;

use crate::harness::Error;
use crate::harness::cli::Mode;
use crate::harness::shop::{Pause, Shop};
use crate::sale::inventory::{Inventory, InventoryError};
use crate::sale::{Purchase, PurchaseError};

/// The buyer that freezes under `--stall`.
pub const STALLED_BUYER: u32 = 0;

/// Some of a run's buyers, and the items that they want.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Crowd {
    /// How their purchases are protected.
    pub mode: Mode,
    /// The items on sale, among which the buyers are spread by their number.
    pub items: Vec<String>,
    /// The buyers' numbers.
    pub buyers: Range<u32>,
    /// The time over which they arrive.
    pub spread: Duration,
    /// Whether [`STALLED_BUYER`] freezes, if it is one of them.
    pub stall: bool,
}

impl Crowd {
    /// The item that `buyer` wants.
    #[must_use]
    pub fn item_for(&self, buyer: u32) -> &str {
        &self.items[buyer as usize % self.items.len()]
    }

    /// The time from the start of the sale to the arrival of `buyer`.
    fn arrival(&self, buyer: u32) -> Duration {
        self.spread * (buyer - self.buyers.start) / (self.buyers.end - self.buyers.start)
    }

    fn stalls(&self, buyer: u32) -> bool {
        self.stall && self.mode.takes_lock() && buyer == STALLED_BUYER
    }
}

/// The response that a buyer received.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Response {
    /// The buyer's number.
    pub buyer: u32,
    /// Microseconds from the buyer's arrival to the response.
    pub wait_us: u64,
    /// The result of the purchase.
    pub outcome: Outcome,
}

/// The result of a purchase, in a form that a worker process can serialize.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The buyer has an order.
    Bought,
    /// Nothing was left.
    SoldOut,
    /// The fence rejected the write of a stale holder.
    Refused(String),
    /// Any other error, as described by [`PurchaseError::reason`].
    Failed(String),
}

impl From<Result<Purchase, PurchaseError>> for Outcome {
    fn from(result: Result<Purchase, PurchaseError>) -> Self {
        match result {
            Ok(Purchase::Bought) => Self::Bought,
            Ok(Purchase::SoldOut) => Self::SoldOut,
            Err(PurchaseError::Inventory(error @ InventoryError::Fence(_))) => {
                Self::Refused(error.reason())
            }
            Err(error) => Self::Failed(error.reason()),
        }
    }
}

/// Spawns the buyers, starts the sale when `start_signal` completes, and returns when the last
/// buyer has been served. `start_signal` is first polled once all buyers are spawned and the
/// stalled buyer, if any, is asleep in its critical section.
///
/// # Errors
/// Returns the error of `start_signal`, in which case the sale does not start.
pub async fn serve<I: Inventory>(
    shop: &Shop<I>,
    crowd: &Crowd,
    start_signal: impl Future<Output = Result<(), Error>>,
    responses: mpsc::UnboundedSender<Response>,
) -> Result<(), Error> {
    let shop = Arc::new(shop.clone());
    let start_time = Arc::new(OnceLock::new());
    let stalled = crowd.buyers.clone().find(|&buyer| crowd.stalls(buyer));
    let waiting = crowd.buyers.len() - usize::from(stalled.is_some());
    let barrier = Arc::new(Barrier::new(waiting + 1));
    let mut running = JoinSet::new();

    let mut join = |buyer: u32, pause: Pause, barrier: Option<Arc<Barrier>>| {
        let mode = crowd.mode;
        let item = crowd.item_for(buyer).to_owned();
        let arrival = crowd.arrival(buyer);
        let shop = shop.clone();
        let start_time = start_time.clone();
        let responses = responses.clone();

        running.spawn(async move {
            if let Some(barrier) = barrier {
                barrier.wait().await;
            }
            // Even a sleep of zero would wait for the timer's next tick.
            if !arrival.is_zero() {
                tokio::time::sleep(arrival).await;
            }

            let outcome = shop.buy(mode, &item, buyer, pause).await.into();

            // The wait counts from the planned arrival, since a busy process polls a buyer late.
            let started: &Instant = start_time.get_or_init(Instant::now);
            let wait = started.elapsed().saturating_sub(arrival);
            let wait_us = wait.as_micros().try_into().unwrap_or(u64::MAX);
            // The receiver is dropped if the run is aborted.
            let _ = responses.send(Response { buyer, wait_us, outcome });
        });
    };

    for buyer in crowd.buyers.clone().filter(|&buyer| Some(buyer) != stalled) {
        join(buyer, Pause::Think, Some(barrier.clone()));
    }

    if let Some(buyer) = stalled {
        let (asleep, mut falls_asleep) = watch::channel(false);
        join(buyer, Pause::Freeze { asleep }, None);
        // An error means that the buyer finished without freezing. Its response shows why.
        let _ = falls_asleep.wait_for(|asleep| *asleep).await;
    }

    start_signal.await?;
    start_time.get_or_init(Instant::now);
    barrier.wait().await;
    while running.join_next().await.is_some() {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Crowd, Duration, Mode};

    #[test]
    fn the_buyers_of_each_process_arrive_evenly_from_the_start() {
        let spread = Duration::from_millis(100);
        let crowd =
            Crowd { mode: Mode::Fleet, items: Vec::new(), buyers: 8..12, spread, stall: false };
        let arrivals = [8, 9, 10, 11].map(|buyer| crowd.arrival(buyer).as_millis());
        assert_eq!(arrivals, [0, 25, 50, 75]);
    }
}
