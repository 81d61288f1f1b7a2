//! What a buyer's wait includes, on a paused clock.

use std::time::Duration;

use cache_lock::LockManager;
use seckill::harness::buyers::{self, Crowd};
use seckill::harness::cli::Mode;
use seckill::harness::shop::Shop;
use seckill::sale::inventory::{Inventory, LocalInventory};
use seckill::sale::model::Item;
use tokio::sync::mpsc;

/// The waits of four buyers of one item, in microseconds.
async fn waits(mode: Mode, think: Duration, spread: Duration) -> Vec<u64> {
    let _entered = LockManager::in_memory().enter();
    let shop = Shop { inventory: LocalInventory::default(), think, crash_after: None };
    shop.inventory.add_items(&[Item::new("book".to_owned(), 4)]).await.expect("it is in memory");

    let crowd = Crowd { mode, items: vec!["book".to_owned()], buyers: 0..4, spread, stall: false };
    let (sender, mut responses) = mpsc::unbounded_channel();
    buyers::serve(&shop, &crowd, async { Ok(()) }, sender).await.expect("the sale starts");

    std::iter::from_fn(|| responses.try_recv().ok()).map(|response| response.wait_us).collect()
}

#[tokio::test(start_paused = true)]
async fn wait_begins_at_the_buyers_arrival() {
    let _clock = cache_lock::testing::use_tokio_clock();

    let waits = waits(Mode::Lock, Duration::from_millis(5), Duration::from_secs(8)).await;
    assert_eq!(waits, [5000; 4]);
}

#[tokio::test(start_paused = true)]
async fn no_think_time_means_no_sleep() {
    let _clock = cache_lock::testing::use_tokio_clock();
    // Between two ticks of the timer, even a sleep of zero takes time.
    tokio::time::advance(Duration::from_micros(500)).await;

    for mode in [Mode::Naive, Mode::Lock, Mode::Fenced, Mode::Atomic] {
        assert_eq!(waits(mode, Duration::ZERO, Duration::ZERO).await, [0; 4], "{mode:?}");
    }
}
