//! Sells one item in one process, with one of the strategies.
//!
//! The attributes differ from those of the examples only so that no buyer is refused.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use cache_lock::{LockManager, cache_lock};
use mongodb::Database;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::{
    bodies::{self, Sale, Shop},
    rivals,
};
use crate::{Error, clock, implementation::Strategy};

/// The conditional updates that all processes send at once, but at least one for each. More would
/// conflict with each other, and sell more slowly.
const UPDATES_AT_ONCE: usize = 4;
/// The default of `combine_at_most`.
const LARGEST_GROUP: usize = 1000;

/// A buyer, and the channel for its response.
type Request = (u32, oneshot::Sender<Result<bool, String>>);

pub(super) struct Seller {
    context: Arc<Context>,
    updates: Semaphore,
    requests: mpsc::UnboundedSender<Request>,
}

struct Context {
    strategy: Strategy,
    locks: LockManager,
    db: Database,
    shop: Shop,
    item: u32,
    groups: AtomicU64,
    body_nanos: AtomicU64,
}

impl Seller {
    pub(super) fn new(
        strategy: Strategy,
        locks: &LockManager,
        db: &Database,
        item: u32,
        processes: u32,
    ) -> Arc<Self> {
        let context = Arc::new(Context {
            strategy,
            locks: locks.clone(),
            db: db.clone(),
            shop: Shop { items: db.collection("items") },
            item,
            groups: AtomicU64::new(0),
            body_nanos: AtomicU64::new(0),
        });

        let (requests, queue) = mpsc::unbounded_channel();
        tokio::spawn(serve_groups(Arc::clone(&context), queue));

        Arc::new(Self {
            context,
            updates: Semaphore::new(UPDATES_AT_ONCE.div_ceil(processes as usize)),
            requests,
        })
    }

    /// Returns whether the buyer has a unit.
    pub(super) async fn sell(&self, buyer: u32) -> Result<bool, Error> {
        let context = Arc::clone(&self.context);
        let item = context.item;

        // The futures are boxed, so that no strategy pays for the size of another.
        match context.strategy {
            Strategy::Locked => Box::pin(locked(&context, item, buyer)).await,
            Strategy::Combined => Ok(Box::pin(combined(context, item, vec![buyer])).await?[0]),
            Strategy::Fleet => Ok(Box::pin(in_fleet(context, item, vec![buyer])).await?[0]),
            Strategy::Transaction => {
                let sales = Box::pin(in_transaction(context, item, vec![buyer])).await?;
                Ok(matches!(sales[0], Sale::Bought | Sale::AlreadyBought))
            }
            Strategy::LockFree => {
                let _permit = self.updates.acquire().await?;
                let id = item.to_string();
                Ok(Box::pin(context.timed(rivals::conditional_update(&context.db, &id, buyer)))
                    .await?)
            }
            Strategy::LockFreeGrouped | Strategy::LockFreeTransaction | Strategy::TwoWrites => {
                let (respond, response) = oneshot::channel();
                self.requests.send((buyer, respond))?;
                Ok(response.await??)
            }
        }
    }

    pub(super) fn time_in_bodies(&self) -> Duration {
        Duration::from_nanos(self.context.body_nanos.load(Ordering::Relaxed))
    }

    /// The number of bodies that this seller has run.
    pub(super) fn groups(&self) -> u64 {
        self.context.groups.load(Ordering::Relaxed)
    }
}

impl Context {
    async fn timed<T>(&self, body: impl Future<Output = T>) -> T {
        let started = clock::now();
        let value = body.await;

        self.groups.fetch_add(1, Ordering::Relaxed);
        self.body_nanos.fetch_add(clock::now() - started, Ordering::Relaxed);
        value
    }

    async fn sell_without_lock(&self, buyers: &[u32]) -> mongodb::error::Result<Vec<bool>> {
        match self.strategy {
            Strategy::LockFreeTransaction => rivals::transaction(&self.db, self.item, buyers).await,
            Strategy::TwoWrites => rivals::two_writes(&self.db, self.item, buyers).await,
            _ => rivals::grouped_update(&self.db, &self.item.to_string(), buyers).await,
        }
    }
}

#[cache_lock(prefix = "stock", key = "{item}", timeout = "2m", bind = lock, with = context.locks)]
async fn locked(context: &Context, item: u32, buyer: u32) -> Result<bool, Error> {
    context.timed(bodies::checkout(lock, &context.shop, &item.to_string(), buyer)).await
}

#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "2m", max_hold = "15s", max_waiters = 1024,
    bind = lock, with = context.locks, combine = buyers
)]
async fn combined(
    #[lock_shared] context: Arc<Context>,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<bool>, Error> {
    context.timed(bodies::hot_checkout(lock, context.shop.clone(), item.to_string(), buyers)).await
}

#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "20s", max_hold = "15s", max_waiters = 1024,
    bind = lock, with = context.locks, combine = buyers, fleet = "buy-v1"
)]
async fn in_fleet(
    #[lock_shared] context: Arc<Context>,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<bool>, Error> {
    context.timed(bodies::hot_checkout(lock, context.shop.clone(), item.to_string(), buyers)).await
}

#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "2m",
    bind = lock, with = context.locks, combine = buyers, on_drop = "finish"
)]
async fn in_transaction(
    #[lock_shared] context: Arc<Context>,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<Sale>, Error> {
    context.timed(bodies::group_sale(lock, context.db.clone(), item, buyers)).await
}

/// Groups the waiting buyers of a process without a lock.
async fn serve_groups(context: Arc<Context>, mut queue: mpsc::UnboundedReceiver<Request>) {
    let mut group = Vec::new();

    while queue.recv_many(&mut group, LARGEST_GROUP).await > 0 {
        let (buyers, responses): (Vec<_>, Vec<_>) = group.drain(..).unzip();
        let sold = context.timed(context.sell_without_lock(&buyers)).await;

        for (position, respond) in responses.into_iter().enumerate() {
            let _ =
                respond.send(sold.as_ref().map(|sold| sold[position]).map_err(ToString::to_string));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use test_support::{RedisServer, leave_out};
    use tokio::task::JoinSet;

    use super::{LockManager, Seller, Strategy};
    use crate::{Error, sale::Stock};

    /// In the benchmark, each buyer buys once and gets a unit. So only this test shows that each
    /// strategy checks the stock and recognises a buyer.
    #[tokio::test(flavor = "multi_thread")]
    async fn each_strategy_sells_exactly_the_stock() -> Result<(), Error> {
        let Some(stock) = Stock::start().await? else {
            leave_out("the sale needs mongod");
            return Ok(());
        };
        let redis = RedisServer::start();

        for strategy in Strategy::ALL {
            stock.refill(strategy, 30).await?;
            let mut sellers = Vec::new();
            for _ in 0..3 {
                let locks = LockManager::connect(&redis.url()).await?;
                sellers.push(Seller::new(strategy, &locks, &stock.db, 0, 3));
            }

            let clicks_of_each = if strategy == Strategy::TwoWrites { 1 } else { 4 };
            let mut served = Vec::new();
            for clicks in [0..10, 10..200] {
                let mut running = JoinSet::new();
                for (click, seller) in clicks.zip(sellers.iter().cloned().cycle()) {
                    let buyer = click / clicks_of_each;
                    running.spawn(async move {
                        seller.sell(buyer).await.map(|has_unit| has_unit.then_some(buyer))
                    });
                }

                for buyer in running.join_all().await {
                    served.extend(buyer?);
                }
            }

            assert_eq!(served.len(), 30 * clicks_of_each as usize, "{strategy:?}");
            assert_eq!(BTreeSet::from_iter(served).len(), 30, "{strategy:?}");
            stock.audit(strategy, 0, 30).await?;
            stock.audit(strategy, 0, 29).await.expect_err("one order has no buyer");
        }
        Ok(())
    }
}
