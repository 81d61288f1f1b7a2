//! Implements the sale strategies. Each checks the stock, decrements it, and inserts an order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use cache_lock::{FenceError, LockManager, cache_lock};
use mongodb::{
    Collection, Database,
    bson::{Document, doc},
};
use tokio::sync::{mpsc, oneshot};

use crate::{Error, clock, implementation::Strategy};

/// A buyer, and the channel for its response.
type Request = (u32, oneshot::Sender<Result<bool, String>>);

/// Sells one item with one strategy.
#[derive(Clone)]
pub(super) struct Seller {
    pub(super) locks: LockManager,
    strategy: Strategy,
    shop: Shop,
    item: u32,
    requests: mpsc::UnboundedSender<Request>,
}

impl Seller {
    pub(super) fn new(
        strategy: Strategy,
        locks: LockManager,
        db: &Database,
        item: u32,
        delay: Duration,
    ) -> Self {
        let (items, orders) = (db.collection("items"), db.collection("orders"));
        let shop =
            Shop { items, orders, delay, groups: Arc::default(), body_nanos: Arc::default() };
        let (requests, queue) = mpsc::unbounded_channel();
        if strategy == Strategy::LockFreeGrouped {
            tokio::spawn(serve_groups(shop.clone(), item, queue));
        }
        Self { locks, strategy, shop, item, requests }
    }

    /// Returns whether a unit was in stock.
    pub(super) async fn sell(&self, buyer: u32) -> Result<bool, Error> {
        self.locks.scope(self.sell_in_scope(buyer)).await
    }

    async fn sell_in_scope(&self, buyer: u32) -> Result<bool, Error> {
        let (shop, item) = (&self.shop, self.item);
        Ok(match self.strategy {
            Strategy::LockFree => lock_free(shop, item, buyer).await?,
            Strategy::Locked => locked(shop.clone(), item, vec![buyer]).await?[0],
            Strategy::Combined => combined(shop.clone(), item, vec![buyer]).await?[0],
            Strategy::Fleet => sell(shop.clone(), item, vec![buyer]).await?[0],
            Strategy::Transaction => in_transaction(shop.clone(), item, vec![buyer]).await?[0],
            Strategy::LockFreeGrouped => {
                let (respond, response) = oneshot::channel();
                self.requests.send((buyer, respond))?;
                response.await??
            }
        })
    }

    pub(super) fn time_in_bodies(&self) -> Duration {
        Duration::from_nanos(self.shop.body_nanos.load(Ordering::Relaxed))
    }

    /// The number of sections that this seller has run.
    pub(super) fn groups(&self) -> u64 {
        self.shop.groups.load(Ordering::Relaxed)
    }
}

#[derive(Clone)]
struct Shop {
    items: Collection<Document>,
    orders: Collection<Document>,
    delay: Duration,
    groups: Arc<AtomicU64>,
    body_nanos: Arc<AtomicU64>,
}

/// Adds the time of a body to the total when it is dropped.
struct BodyTimer<'a> {
    total: &'a AtomicU64,
    started: u64,
}

impl Drop for BodyTimer<'_> {
    fn drop(&mut self) {
        self.total.fetch_add(clock::now() - self.started, Ordering::Relaxed);
    }
}

impl Shop {
    /// Counts a section, and spends its additional time.
    async fn begin_section(&self) -> BodyTimer<'_> {
        let timer = BodyTimer { total: &self.body_nanos, started: clock::now() };
        self.groups.fetch_add(1, Ordering::Relaxed);

        // Even a sleep of zero would wait for the timer's next tick.
        if !self.delay.is_zero() {
            tokio::time::sleep(self.delay).await;
        }
        timer
    }
}

/// Returns the buyers for whom the item has enough stock.
fn served(item: Option<Document>, buyers: &[u32]) -> &[u32] {
    let stock = item.and_then(|item| usize::try_from(item.get_i64("stock").ok()?).ok());
    &buyers[..buyers.len().min(stock.unwrap_or(0))]
}

fn decrement(served: &[u32]) -> Document {
    doc! { "$inc": { "stock": -(served.len() as i64) } }
}

fn order(item: u32, buyer: u32) -> Document {
    doc! { "item": item, "buyer": buyer }
}

fn orders(item: u32, served: &[u32]) -> impl Iterator<Item = Document> {
    served.iter().map(move |&buyer| order(item, buyer))
}

fn results(served: &[u32], buyers: &[u32]) -> Vec<bool> {
    (0..buyers.len()).map(|position| position < served.len()).collect()
}

async fn lock_free(shop: &Shop, item: u32, buyer: u32) -> Result<bool, Error> {
    let _timer = shop.begin_section().await;
    let available = doc! { "_id": item, "stock": { "$gte": 1 } };
    let is_sold = shop.items.update_one(available, decrement(&[buyer])).await?.matched_count == 1;
    if is_sold {
        shop.orders.insert_one(order(item, buyer)).await?;
    }
    Ok(is_sold)
}

#[cache_lock(prefix = "sale", key = "{item}", timeout = "60s")]
async fn locked(shop: Shop, item: u32, buyers: Vec<u32>) -> Result<Vec<bool>, Error> {
    read_then_write(&shop, item, &buyers).await
}

#[cache_lock(prefix = "sale", key = "{item}", timeout = "60s", combine = buyers)]
async fn combined(
    #[lock_shared] shop: Shop,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<bool>, Error> {
    read_then_write(&shop, item, &buyers).await
}

#[cache_lock(prefix = "sale", key = "{item}", timeout = "60s", combine = buyers, fleet = "sell-v1")]
async fn sell(#[lock_shared] shop: Shop, item: u32, buyers: Vec<u32>) -> Result<Vec<bool>, Error> {
    read_then_write(&shop, item, &buyers).await
}

async fn read_then_write(shop: &Shop, item: u32, buyers: &[u32]) -> Result<Vec<bool>, Error> {
    let _timer = shop.begin_section().await;
    let served = served(shop.items.find_one(doc! { "_id": item }).await?, buyers);
    if !served.is_empty() {
        shop.items.update_one(doc! { "_id": item }, decrement(served)).await?;
        shop.orders.insert_many(orders(item, served)).await?;
    }
    Ok(results(served, buyers))
}

#[cache_lock(prefix = "sale", key = "{item}", timeout = "60s", bind = lock, combine = buyers)]
async fn in_transaction(
    #[lock_shared] shop: Shop,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<bool>, Error> {
    let _timer = shop.begin_section().await;
    let mut session = shop.items.client().start_session().await?;
    let context = (lock.fenced(&shop.items), &shop, buyers);
    let sale = session.start_transaction().and_run(context, |session, (items, shop, buyers)| {
        Box::pin(async move {
            let mut items = items.session(session);
            let served = served(items.find_for_update(doc! { "_id": item }).await?, buyers);
            if !served.is_empty() {
                items.update_one(doc! { "_id": item }, decrement(served)).await?;
                shop.orders.insert_many(orders(item, served)).session(session).await?;
            }
            Ok(results(served, buyers))
        })
    });
    Ok(sale.await.map_err(FenceError::from)?)
}

async fn serve_groups(shop: Shop, item: u32, mut queue: mpsc::UnboundedReceiver<Request>) {
    let mut group = Vec::new();
    // `combine` also limits a group to 1,000 callers.
    while queue.recv_many(&mut group, 1000).await > 0 {
        let (buyers, responses): (Vec<_>, Vec<_>) = group.drain(..).unzip();
        let sold = lock_free_group(&shop, item, &buyers).await.map_err(|error| error.to_string());
        for (position, respond) in responses.into_iter().enumerate() {
            let _ = respond.send(sold.clone().map(|sold| position < sold));
        }
    }
}

/// Takes as many units as are available in one update, and returns their count.
async fn lock_free_group(shop: &Shop, item: u32, buyers: &[u32]) -> Result<usize, Error> {
    let _timer = shop.begin_section().await;
    let rest = doc! { "$max": [0_i64, { "$subtract": ["$stock", buyers.len() as i64] }] };
    let take = vec![doc! { "$set": { "stock": rest } }];
    let served = served(shop.items.find_one_and_update(doc! { "_id": item }, take).await?, buyers);
    if !served.is_empty() {
        shop.orders.insert_many(orders(item, served)).await?;
    }
    Ok(served.len())
}

#[cfg(test)]
mod tests {
    use test_support::{RedisServer, leave_out};
    use tokio::task::JoinSet;

    use super::{Duration, LockManager, Seller, Strategy};
    use crate::{
        Error,
        sale::{ITEM, Stock},
    };

    /// The benchmark's stock never runs out, so only this test shows that each strategy checks it.
    #[tokio::test(flavor = "multi_thread")]
    async fn each_strategy_sells_exactly_the_stock() -> Result<(), Error> {
        let Some(mut stock) = Stock::start().await? else {
            leave_out("the sale needs mongod");
            return Ok(());
        };
        stock.units = 30;
        let redis = RedisServer::start();
        for strategy in Strategy::ALL {
            stock.refill().await?;
            let mut sellers = Vec::new();
            for _ in 0..2 {
                let locks = LockManager::connect(&redis.url()).await?;
                sellers.push(Seller::new(strategy, locks, &stock.db, ITEM, Duration::ZERO));
            }
            let buy = |(buyer, seller): (_, Seller)| async move { seller.sell(buyer).await };
            let buyers: JoinSet<_> = (0..100).zip(sellers.into_iter().cycle()).map(buy).collect();
            let sold: Vec<_> = buyers.join_all().await.into_iter().collect::<Result<_, _>>()?;
            assert_eq!(sold.iter().filter(|sold| **sold).count(), 30, "{strategy:?}");
            stock.audit(30).await?;
            stock.audit(29).await.expect_err("one order has no buyer");
        }
        Ok(())
    }
}
