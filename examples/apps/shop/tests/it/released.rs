//! The purchase of release 8673af64, which knows no outbox. Do not edit it.

use std::collections::HashMap;

use cache_lock::{FenceError, LockError, cache_lock};
use mongodb::{Database, bson::doc};
use serde::{Deserialize, Serialize};
use tokio::sync::SemaphorePermit;

const LIMIT_PER_BUYER: i64 = 5;

#[derive(Serialize, Deserialize)]
pub(crate) struct Item {
    stock: i64,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    /// The item and the client's order ID, by which a retry is recognised.
    #[serde(rename = "_id")]
    pub(crate) id: String,
    pub(crate) item: u32,
    pub(crate) buyer: String,
    pub(crate) quantity: i64,
}

/// The result for one order. A refusal is not an [`Error`], which would fail the other buyers too.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Placed,
    AlreadyPlaced,
    IdInUse,
    UnknownItem,
    OverLimit,
    SoldOut,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Fence(#[from] FenceError),
    #[error(transparent)]
    Database(#[from] mongodb::error::Error),
}

/// Runs once for the orders of all waiting calls, in one of their processes. `max_hold` ends it if
/// MongoDB hangs. Change the name of `fleet` whenever [`Order`] or [`Outcome`] changes.
///
/// The call owns its `_place`, because its order keeps waiting after the client has disconnected.
#[cache_lock(
    prefix = "shop:item", key = "{item}", timeout = "10s", expire = "5s", max_hold = "15s",
    bind = lock, combine = orders, fleet = "sell-v1"
)]
pub(crate) async fn sell(
    #[lock_shared] db: Database,
    #[lock_shared] _place: SemaphorePermit<'static>,
    item: u32,
    orders: Vec<Order>,
) -> Result<Vec<Outcome>, Error> {
    let (items, stored) = (db.collection::<Item>("items"), db.collection::<Order>("orders"));
    let (items, which) = (lock.fenced(&items), doc! { "_id": item });
    let (ids, buyers): (Vec<_>, Vec<_>) =
        orders.iter().map(|order| (&order.id, &order.buyer)).unzip();
    let related =
        doc! { "$or": [{ "_id": { "$in": ids } }, { "item": item, "buyer": { "$in": buyers } }] };
    lock.transaction(&db, async |session| {
        // This write raises the fence, so it guards the whole transaction.
        let found = items.session(session).find_one_and_update(which.clone(), doc! {}).await?;
        let Some(Item { stock }) = found else {
            return Ok(vec![Outcome::UnknownItem; orders.len()]);
        };
        let mut ledger = Ledger { stock, ..Ledger::default() };
        let mut earlier = stored.find(related.clone()).session(&mut *session).await?;
        while let Some(order) = earlier.next(session).await {
            ledger.record(order?);
        }
        let outcomes = orders.iter().map(|order| ledger.decide(order)).collect();
        if !ledger.placed.is_empty() {
            let update = doc! { "$set": { "stock": ledger.stock } };
            items.session(session).update_one(which.clone(), update).await?;
            stored.insert_many(ledger.placed).session(session).await?;
        }
        Ok(outcomes)
    })
    .await
}

/// What a transaction knows of an item's sale.
#[derive(Default)]
struct Ledger {
    stock: i64,
    orders: HashMap<String, Order>,
    bought: HashMap<String, i64>,
    placed: Vec<Order>,
}

impl Ledger {
    fn record(&mut self, order: Order) {
        *self.bought.entry(order.buyer.clone()).or_default() += order.quantity;
        self.orders.insert(order.id.clone(), order);
    }

    fn decide(&mut self, order: &Order) -> Outcome {
        let bought = self.bought.get(&order.buyer).copied().unwrap_or(0);
        match self.orders.get(&order.id) {
            Some(earlier) if earlier == order => Outcome::AlreadyPlaced,
            Some(_) => Outcome::IdInUse,
            None if bought + order.quantity > LIMIT_PER_BUYER => Outcome::OverLimit,
            None if order.quantity > self.stock => Outcome::SoldOut,
            None => {
                self.stock -= order.quantity;
                self.record(order.clone());
                self.placed.push(order.clone());
                Outcome::Placed
            }
        }
    }
}
