//! The requests to MongoDB. None opens a transaction, which a dead process would leave open.
//!
//! One fenced write lowers the stock and puts the orders into the item's `outbox`. They are then
//! copied to `orders`, and the outbox is removed. Any later holder can repeat those two steps.

use std::{mem, sync::Arc, time::Duration};

use cache_lock::{FenceError, LockGuard};
use mongodb::bson::{Bson, Document, doc, from_bson, to_bson};
use mongodb::error::Error;
use mongodb::options::{
    CollectionOptions, CommitQuorum, DatabaseOptions, IndexOptions, ReadConcern, ReadPreference,
    WriteConcern,
};
use mongodb::{Client, Collection, Database, IndexModel};
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use crate::health::{CutOff, FIRST_LIMIT, repeat_if_silent};
use crate::ledger::Order;
use crate::session::Session;

/// How long an item waits for one of the pool's connections. It is about half of `max_hold`.
const TURN_TIMEOUT: Duration = Duration::from_secs(7);

#[derive(Deserialize)]
struct Item {
    #[serde(deserialize_with = "whole_number")]
    stock: i64,
    outbox: Option<IgnoredAny>,
}

/// Some shells and drivers store every number as a Double.
fn whole_number<'de, D: Deserializer<'de>>(stored: D) -> Result<i64, D::Error> {
    match Bson::deserialize(stored)? {
        Bson::Int32(number) => Ok(number.into()),
        Bson::Int64(number) => Ok(number),
        Bson::Double(number) if number.fract() == 0.0 => Ok(number as i64),
        other => Err(serde::de::Error::custom(format!("the stock {other} is not a whole number"))),
    }
}

#[derive(Clone)]
pub(crate) struct Store {
    db: Database,
    items: Collection<Item>,
    orders: Collection<Order>,
    /// The items through a pool of their own, so that a sale never queues behind viewers.
    shown: Collection<Item>,
    /// One for each connection. More sections would slow each other down until all reach `max_hold`.
    turns: Arc<Semaphore>,
    /// The same for that second pool, which can hang after many of its waiters were cancelled.
    views: Arc<Semaphore>,
}

impl Store {
    pub(crate) fn new(client: &Client, viewers: &Client, pool_size: usize) -> Self {
        // With weaker settings, a failover could undo a sale or a fence.
        let durable = DatabaseOptions::builder()
            .write_concern(WriteConcern::majority())
            .read_concern(ReadConcern::majority())
            .selection_criteria(Some(ReadPreference::Primary.into()))
            .build();
        let db = client.database_with_options("shop", durable.clone());

        Self {
            items: db.collection("items"),
            orders: db.collection("orders"),
            shown: viewers.database_with_options("shop", durable).collection("items"),
            turns: Arc::new(Semaphore::new(pool_size)),
            views: Arc::new(Semaphore::new(pool_size)),
            db,
        }
    }

    /// Creates the indexes, and in a new database also item 1.
    pub(crate) async fn set_up(&self) -> Result<(), Error> {
        tracing::info!("checking the indexes, which needs a majority of MongoDB's members");

        // The first start creates `orders` below, with its index.
        let is_new = !self.db.list_collection_names().await?.iter().any(|name| name == "orders");
        if is_new {
            let stock = doc! { "$setOnInsert": { "stock": 1000 } };
            self.items.update_one(by_id(1), stock).upsert(true).await?;
        }

        // By default, a new index waits for every member.
        let by_buyer = IndexModel::builder().keys(doc! { "item": 1, "buyer": 1 });
        self.orders.create_index(by_buyer.build()).commit_quorum(CommitQuorum::Majority).await?;

        let sparse = IndexOptions::builder().sparse(true).build();
        let by_outbox = IndexModel::builder().keys(doc! { "outbox.item": 1 }).options(sparse);
        self.items.create_index(by_outbox.build()).commit_quorum(CommitQuorum::Majority).await?;

        Ok(())
    }

    pub(crate) async fn stock(&self, item: u32) -> Result<Result<Option<i64>, Error>, CutOff> {
        let read = || async {
            let found = self.shown.find_one(by_id(item)).projection(doc! { "stock": 1 }).await?;
            Ok(found.map(|item| item.stock))
        };
        self.view(read).await
    }

    pub(crate) async fn items_with_outbox(&self) -> Result<Result<Vec<u32>, Error>, CutOff> {
        let read = || async {
            let has_outbox = doc! { "outbox.item": { "$exists": true } };
            let items = self.shown.distinct("outbox.item", has_outbox).await?;
            Ok(from_bson(Bson::Array(items))?)
        };
        self.view(read).await
    }

    async fn view<F: Future>(&self, read: impl Fn() -> F) -> Result<F::Output, CutOff> {
        let _turn = self.views.acquire().await;

        let mut limit = FIRST_LIMIT;
        repeat_if_silent!(limit, read()).await
    }

    /// Returns `None` if other items keep the pool busy.
    pub(crate) async fn locked<'a>(
        &'a self,
        lock: &'a LockGuard,
        item: u32,
    ) -> Result<Option<LockedItem<'a>>, Error> {
        let Ok(Ok(_turn)) = timeout(TURN_TIMEOUT, self.turns.acquire()).await else {
            return Ok(None);
        };

        let session = Session::new(self.db.client().start_session().await?);
        Ok(Some(LockedItem { store: self, lock, item, session, has_sent_sale: false, _turn }))
    }
}

/// An item under its lock. Each method can be cancelled and called again.
pub(crate) struct LockedItem<'a> {
    store: &'a Store,
    lock: &'a LockGuard,
    item: u32,
    /// Makes each read as recent as the writes before it, even across an election.
    session: Session,
    has_sent_sale: bool,
    _turn: SemaphorePermit<'a>,
}

impl LockedItem<'_> {
    /// Shuts out earlier holders and completes their work. Returns the stock, if the item exists.
    pub(crate) async fn take_over(&mut self) -> Result<Option<i64>, FenceError> {
        let items = self.lock.fenced(&self.store.items);
        let mut items = items.session(self.session.begin_write());
        let found = items.find_for_update(by_id(self.item)).await;
        self.session.end_write();

        let Some(Item { stock, outbox }) = found? else { return Ok(None) };
        // Without expected orders, the write misses only if the item has been deleted.
        if outbox.is_some() && !self.empty_outbox(&[]).await? {
            return Ok(None);
        }
        Ok(Some(stock))
    }

    /// Returns the stored orders that have the same IDs or buyers.
    pub(crate) async fn related(&mut self, orders: &[Order]) -> Result<Vec<Order>, Error> {
        let ids = Vec::from_iter(orders.iter().map(|order| &order.id));
        let buyers = Vec::from_iter(orders.iter().map(|order| &order.buyer));
        let same_buyer = doc! { "item": i64::from(self.item), "buyer": { "$in": buyers } };
        let filter = doc! { "$or": [{ "_id": { "$in": ids } }, same_buyer] };

        let mut cursor = self.store.orders.find(filter).session(self.session.get()).await?;
        let mut related = Vec::new();
        while let Some(order) = cursor.next(self.session.get()).await {
            related.push(order?);
        }
        Ok(related)
    }

    /// This one write is the sale. Returns false if an operator has taken the stock away meanwhile.
    pub(crate) async fn place(&mut self, orders: &[Order]) -> Result<bool, FenceError> {
        let is_repeat = mem::replace(&mut self.has_sent_sale, true);
        let sold: i64 = orders.iter().map(|order| order.quantity).sum();
        let outbox = to_bson(orders).map_err(Error::from)?;

        // Unlike `$set`, `$inc` keeps what an operator adds without the lock.
        let in_stock =
            doc! { "_id": i64::from(self.item), "stock": { "$gte": sold }, "outbox": null };
        let sale = doc! { "$inc": { "stock": -sold }, "$set": { "outbox": outbox } };

        let items = self.lock.fenced(&self.store.items);
        let is_placed = items.session(self.session.begin_write()).update_one(in_stock, sale).await;
        self.session.end_write();

        // A repeat misses if the first write has arrived. `empty_outbox` then finds the orders.
        Ok(is_placed? || is_repeat)
    }

    /// Returns false if the outbox no longer has the `expected` orders, so that the copy may have
    /// missed them.
    pub(crate) async fn empty_outbox(&mut self, expected: &[Order]) -> Result<bool, FenceError> {
        // The server reads the outbox itself. An insert that arrived late could bring back an order
        // that has been deleted since.
        let copy = [
            doc! { "$match": by_id(self.item) },
            doc! { "$unwind": "$outbox" },
            doc! { "$replaceWith": "$outbox" },
            doc! { "$merge": { "into": "orders", "whenMatched": "keepExisting" } },
        ];
        self.store.items.aggregate(copy).session(self.session.get()).await?;

        // This need not wait for the replicas. If a failover undoes it, the copy is repeated.
        let quick = CollectionOptions::builder().write_concern(WriteConcern::nodes(1)).build();
        let items = self.store.db.collection_with_options::<Item>("items", quick);
        let remove = doc! { "$unset": { "outbox": 1 } };

        let mut which = by_id(self.item);
        if let Some(order) = expected.first() {
            which.insert("outbox._id", &order.id);
        }

        let items = self.lock.fenced(&items);
        let mut items = items.session(self.session.begin_write());
        let removed = items.update_one(which, remove).await;
        self.session.end_write();

        removed
    }
}

fn by_id(item: u32) -> Document {
    doc! { "_id": i64::from(item) }
}
