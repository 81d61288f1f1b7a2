//! A sale in a fenced transaction, and what docs/guide/fencing.md says about it.

use std::{mem, time::Duration};

use cache_lock::{FenceError, LockGuard, LockManager, cache_lock};
use mongodb::{
    ClientSession, Database,
    bson::{Document, doc, oid::ObjectId},
    options::{DatabaseOptions, WriteConcern},
};
use tokio::task::JoinSet;

use crate::{
    common::{assert_stale, holders},
    replica_set::ReplicaSet,
};

/// Returns whether the order has a unit. It is safe to retry with the same order ID.
async fn sell(lock: &LockGuard, db: &Database, id: i32, order: &str) -> Result<bool, FenceError> {
    let items = db.collection::<Document>("items");
    let items = lock.fenced(&items);
    let orders = db.collection::<Document>("orders");

    lock.transaction(db, async |session| {
        items.session(session).find_for_update(doc! { "_id": id }).await?;
        if orders.find_one(doc! { "_id": order }).session(&mut *session).await?.is_some() {
            return Ok(true);
        }

        let in_stock = doc! { "_id": id, "stock": { "$gt": 0 } };
        let take = doc! { "$inc": { "stock": -1 } };
        let is_sold = items.session(session).update_one(in_stock, take).await?;
        if is_sold {
            orders.insert_one(doc! { "_id": order }).session(session).await?;
        }
        Ok(is_sold)
    })
    .await
}

type Error = Box<dyn std::error::Error + Send + Sync>;

const ITEM: i32 = 7;
const STOCK: i32 = 10;

fn new_order() -> String {
    ObjectId::new().to_hex()
}

#[cache_lock(prefix = "item", key = "{id}", timeout = "60s", bind = lock)]
async fn sell_alone(db: Database, id: i32) -> Result<bool, Error> {
    Ok(sell(lock, &db, id, &new_order()).await?)
}

#[cache_lock(prefix = "item", key = "{id}", timeout = "60s", bind = lock, combine = buyers)]
async fn sell_combined(
    #[lock_shared] db: Database,
    id: i32,
    buyers: Vec<()>,
) -> Result<Vec<bool>, Error> {
    let mut results = Vec::new();
    for () in buyers {
        results.push(sell(lock, &db, id, &new_order()).await?);
    }
    Ok(results)
}

/// A replica set with one item in stock.
struct Shop {
    db: Database,
    server: ReplicaSet,
}

impl Shop {
    async fn open() -> Option<Self> {
        let server = ReplicaSet::start().await?;
        let db = server.client.database("shop");
        db.create_collection("orders").await.expect("the collection is new");
        let item = doc! { "_id": ITEM, "stock": STOCK };
        db.collection("items").insert_one(item).await.expect("the document is new");
        Some(Self { db, server })
    }

    async fn stock_and_orders(&self) -> (i32, u64) {
        let item = self.db.collection::<Document>("items").find_one(doc! {}).await;
        let stock =
            item.expect("the server replies").expect("the document exists").get_i32("stock");
        let orders = self.db.collection::<Document>("orders").count_documents(doc! {}).await;
        (stock.expect("a number"), orders.expect("the server replies"))
    }

    /// Returns an open transaction in which this holder has decremented the stock.
    async fn half_a_sale(&self, lock: &LockGuard) -> ClientSession {
        let mut session = self.db.client().start_session().await.expect("the server replies");
        session.start_transaction().await.expect("the server is a replica set");
        let items = self.db.collection::<Document>("items");
        let (items, take) = (lock.fenced(&items), doc! { "$inc": { "stock": -1 } });
        let taken = items.session(&mut session).update_one(doc! { "_id": ITEM }, take).await;
        assert!(taken.expect("the holder is the first"));
        session
    }

    /// Returns the commands of this name that were sent since the last call.
    fn sent(&self, name: &str) -> Vec<Document> {
        self.server.sent().into_iter().filter(|command| command.contains_key(name)).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn early_return_leaves_no_transaction_for_the_next_holder() {
    let Some(shop) = Shop::open().await else { return };
    let (locks, mut buyers) = (LockManager::in_memory(), JoinSet::new());
    for _ in 0..150 {
        buyers.spawn(locks.scope(sell_alone(shop.db.clone(), ITEM)));
    }
    let sold = buyers.join_all().await.into_iter().map(|sold| sold.expect("no holder fails"));
    assert_eq!(sold.filter(|sold| *sold).count(), 10);
    assert_eq!(shop.stock_and_orders().await, (0, 10));
    assert_eq!(shop.sent("commitTransaction").len(), 150);
}

#[tokio::test(flavor = "multi_thread")]
async fn recipe_runs_under_combine() {
    let Some(shop) = Shop::open().await else { return };
    let locks = LockManager::in_memory();
    let sold = locks.scope(sell_combined(shop.db.clone(), ITEM, vec![(); 11])).await;
    assert_eq!(sold.expect("no holder fails"), [&[true; 10][..], &[false]].concat());
    assert_eq!(shop.stock_and_orders().await, (0, 10));
}

#[tokio::test]
async fn retry_sells_no_second_unit() {
    let Some(shop) = Shop::open().await else { return };

    for lock in holders().await {
        assert!(sell(&lock, &shop.db, ITEM, "ann's").await.expect("the holder is the newest"));
    }
    assert_eq!(shop.stock_and_orders().await, (STOCK - 1, 1));
}

#[tokio::test]
async fn stale_holder_is_aborted_once_and_gets_the_fence_error() {
    let Some(shop) = Shop::open().await else { return };
    let [older, newer] = holders().await;
    assert!(sell(&newer, &shop.db, ITEM, &new_order()).await.expect("the holder is the newest"));
    shop.server.sent();
    assert_stale(sell(&older, &shop.db, ITEM, &new_order()).await, &older);
    assert_eq!(shop.sent("startTransaction").len(), 1);
    assert_eq!(shop.stock_and_orders().await, (STOCK - 1, 1));
}

#[tokio::test]
async fn stale_holder_that_wrote_first_commits_first() {
    let Some(shop) = Shop::open().await else { return };
    let [older, newer] = holders().await;
    let mut session = shop.half_a_sale(&older).await;
    let commit_after_a_conflict = async {
        while shop.sent("abortTransaction").is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        session.commit_transaction().await.map_err(FenceError::from)
    };
    let order = new_order();
    let both = tokio::try_join!(sell(&newer, &shop.db, ITEM, &order), commit_after_a_conflict);
    assert_eq!(both.expect("the newer holder retries the conflict"), (true, ()));
    assert_eq!(shop.stock_and_orders().await, (STOCK - 2, 1));
}

#[tokio::test]
async fn killed_holder_blocks_its_successor_until_the_server_aborts_the_transaction() {
    let Some(shop) = Shop::open().await else { return };
    shop.server.admin(doc! { "setParameter": 1, "transactionLifetimeLimitSeconds": 2 }).await;
    let [older, newer] = holders().await;
    // Nothing aborts the transaction, as after `kill -9`.
    mem::forget(shop.half_a_sale(&older).await);
    assert!(sell(&newer, &shop.db, ITEM, &new_order()).await.expect("the conflict is retried"));
    assert_eq!(shop.stock_and_orders().await, (STOCK - 1, 1));

    let status = shop.server.admin(doc! { "serverStatus": 1 }).await;
    let expired = status.get_document("metrics").and_then(|metrics| {
        metrics.get_document("abortExpiredTransactions")?.get_i64("successfulKills")
    });
    assert!(expired.expect("the server counts them") >= 1);
}

#[tokio::test]
async fn transaction_commits_with_majority_and_the_timeout_of_the_uri() {
    let Some(shop) = Shop::open().await else { return };
    let [lock, _] = holders().await;
    // A replica set of one member cannot satisfy this write concern.
    let two_members = DatabaseOptions::builder().write_concern(WriteConcern::nodes(2)).build();
    let db = shop.db.client().database_with_options("shop", two_members);
    db.collection("log").insert_one(doc! {}).await.expect_err("there is no second member");

    assert!(
        sell(&lock, &db, ITEM, &new_order())
            .await
            .expect("the collection's write concern is ignored")
    );
    let [commit] = &shop.sent("commitTransaction")[..] else { panic!("one commit") };
    assert_eq!(
        commit.get_document("writeConcern"),
        Ok(&doc! { "w": "majority", "wtimeout": 77_000 })
    );
}

#[tokio::test]
async fn own_error_aborts_the_transaction() {
    let Some(shop) = Shop::open().await else { return };
    let ([lock, _], orders) = (holders().await, shop.db.collection("orders"));
    let declined = lock.transaction::<(), Error>(&shop.db, async |session| {
        orders.insert_one(doc! {}).session(session).await?;
        Err("the card was declined")?
    });
    assert_eq!(declined.await.expect_err("the body fails").to_string(), "the card was declined");
    assert_eq!(shop.stock_and_orders().await, (STOCK, 0));
}

#[tokio::test]
async fn transient_error_in_a_box_is_retried() {
    let Some(shop) = Shop::open().await else { return };
    let ([older, newer], items) = (holders().await, shop.db.collection::<Document>("items"));
    let rival = tokio::sync::Mutex::new(Some(shop.half_a_sale(&older).await));
    let claim = newer.transaction::<_, Error>(&shop.db, async |session| {
        let claimed =
            newer.fenced(&items).session(session).update_one(doc! { "_id": ITEM }, doc! {}).await;
        if let Some(mut rival) = rival.lock().await.take() {
            assert!(claimed.is_err(), "the first attempt conflicts");
            rival.abort_transaction().await?;
        }
        Ok(claimed.map_err(Error::from)?)
    });
    assert!(claim.await.expect("the second attempt succeeds"));
}
