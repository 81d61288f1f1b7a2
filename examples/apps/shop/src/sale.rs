//! Sells an item to the waiting buyers of all processes, and completes the sales of dead processes.

use std::time::Duration;

use cache_lock::{FenceError, LockError, cache_lock};
use tokio::time::sleep;

use crate::health::{CutOff, FIRST_LIMIT, repeat_if_silent};
use crate::ledger::{Ledger, Order, Outcome};
use crate::places::Place;
use crate::store::{LockedItem, Store};

const CATCH_UP_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Fence(#[from] FenceError),
    #[error(transparent)]
    Database(#[from] mongodb::error::Error),
    #[error(transparent)]
    CutOff(#[from] CutOff),
    #[error("the outbox is gone; the item was deleted or replaced, or a reply was lost")]
    OutboxGone,
}

/// Runs once for the orders of all waiting calls, in one of their processes. A dead holder stops
/// the sale for `expire`, and `max_hold` ends a sale that hangs. Change the name of `fleet` whenever
/// [`Order`] or [`Outcome`] changes.
///
/// The call owns its `_place`, because its order keeps waiting after the client has disconnected.
#[cache_lock(
    prefix = "shop:item", key = "{item}", timeout = "10s", expire = "1500ms", max_hold = "15s",
    bind = lock, combine = orders, fleet = "sell-v2"
)]
pub(crate) async fn sell(
    #[lock_shared] store: Store,
    #[lock_shared] _place: Place,
    item: u32,
    orders: Vec<Order>,
) -> Result<Vec<Outcome>, Error> {
    let all = |outcome| Ok(vec![outcome; orders.len()]);
    let Some(mut item) = store.locked(lock, item).await? else { return all(Outcome::NotProcessed) };

    // All steps share the limit, so that a slow database does not make each of them repeat.
    let mut limit = FIRST_LIMIT;
    let Ok(ledger) = repeat_if_silent!(limit, read_ledger(&mut item, &orders)).await else {
        return all(Outcome::NotProcessed);
    };
    let Some(mut ledger) = ledger? else { return all(Outcome::UnknownItem) };

    let mut outcomes = Vec::new();
    for order in &orders {
        outcomes.push(ledger.decide(order));
    }
    if ledger.placed.is_empty() {
        return Ok(outcomes);
    }

    // After an error from here on, the orders may have been placed.
    let may_be_placed = repeat_if_silent!(limit, item.place(&ledger.placed)).await??;
    if !may_be_placed {
        return all(Outcome::NotProcessed);
    }

    let is_stored = repeat_if_silent!(limit, item.empty_outbox(&ledger.placed)).await??;
    if is_stored { Ok(outcomes) } else { Err(Error::OutboxGone) }
}

async fn read_ledger(item: &mut LockedItem<'_>, orders: &[Order]) -> Result<Option<Ledger>, Error> {
    let Some(stock) = item.take_over().await? else { return Ok(None) };
    let earlier = item.related(orders).await?;

    Ok(Some(Ledger::new(stock, earlier)))
}

/// Empties the outboxes that dead processes have left, in case no buyer follows.
pub(crate) async fn catch_up(store: Store) {
    loop {
        sleep(CATCH_UP_INTERVAL).await;

        // The health check and the orders report an outage.
        let Ok(Ok(items)) = store.items_with_outbox().await else { continue };
        for item in items {
            if let Err(error) = complete(&store, item).await {
                tracing::warn!(item, %error, "an outbox could not be emptied");
            }
        }
    }
}

/// If the lock is taken, its holder empties the outbox.
#[cache_lock(
    prefix = "shop:item", key = "{item}", skip_if_locked, expire = "1500ms", max_hold = "15s",
    bind = lock
)]
async fn complete(store: &Store, item: u32) -> Result<Option<()>, Error> {
    let Some(mut item) = store.locked(lock, item).await? else { return Ok(None) };
    let mut limit = FIRST_LIMIT;
    repeat_if_silent!(limit, item.take_over()).await??;

    Ok(Some(()))
}
