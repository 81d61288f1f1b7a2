//! Each version of the sale keeps stock and orders consistent while clients retry and disconnect.

mod clicks;
mod combined;
mod exports;
mod late_writes;
mod responses;
mod seats;
mod seats_in_use;

use cache_lock::{LockManager, finish_bodies};
use mongodb::bson::{Bson, Document, doc};
use mongodb::{Client, Database};
use test_support::{MongoServer, RedisServer, leave_out};

use crate::{Error, sale};

const STOCK: i32 = 5;

async fn check<F>(buy: fn(Database, i32, String) -> F)
where
    F: Future<Output = Result<bool, Error>> + Send + 'static,
{
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("transactions need mongod");
    };

    let redis = RedisServer::start();
    let client = Client::with_uri_str(mongo.uri()).await;
    let locks = LockManager::connect(&redis.url()).await.expect("Redis runs");

    let db = client.expect("the URI is valid").database("sale");
    let items = db.collection::<Document>("items");
    let orders = db.collection::<Document>("orders");
    items.insert_one(doc! { "_id": 1, "stock": STOCK }).await.expect("MongoDB runs");

    // The set has no secondary, so a sale fails unless it insists on the primary.
    let client = Client::with_uri_str(format!("{}/?readPreference=secondary", mongo.uri())).await;
    let db = client.expect("the URI is valid").database("sale");

    let mut placed = 0;
    for id in 0..STOCK + 2 {
        let before = locks.stats().acquired;
        let call = || {
            let locks = locks.clone();
            let buying = buy(db.clone(), 1, id.to_string());
            tokio::spawn(async move { locks.scope(finish_bodies(buying)).await })
        };

        let disconnecting = call();
        while locks.stats().acquired == before {
            tokio::task::yield_now().await;
        }
        disconnecting.abort();

        // The retry's own timeout must not depend on the speed of MongoDB.
        let long_wait = cache_lock::LockOptions::new().timeout(test_support::LONG_LEASE);
        locks.run("stock:1", &long_wait, async |_| ()).await.expect("the purchase ends");

        let stored = orders.count_documents(doc! {}).await.expect("MongoDB runs");
        placed += u64::from(call().await.expect("no panic").expect("the retry succeeds"));
        assert_eq!(stored, placed, "the dropped call has finished, and its retry is recognised");
    }

    let item = items.find_one(doc! {}).await.expect("MongoDB runs").expect("the item exists");
    assert_eq!((placed, item.get_i32("stock").ok()), (STOCK as u64, Some(0)));

    for (item, stock, sold_out) in
        [(2, Bson::Int64(1), Bson::Int64(0)), (3, Bson::Int32(1), Bson::Int32(0))]
    {
        items.insert_one(doc! { "_id": item, "stock": &stock }).await.expect("MongoDB runs");

        for (buyer, expected) in [("first", true), ("second", false)] {
            let buying = buy(db.clone(), item, format!("{item}/{buyer}"));
            let is_placed = locks.scope(buying).await.expect("the stock is a number");
            assert_eq!(is_placed, expected, "the {buyer} buyer of {stock:?}");
        }

        let found = items.find_one(doc! { "_id": item }).await.expect("MongoDB runs");
        assert_eq!(found.expect("the item exists").get("stock"), Some(&sold_out));
    }
}

#[tokio::test]
async fn fenced_sale() {
    check(sale::buy).await;
}

#[tokio::test]
async fn combined_sale() {
    check(combined::buy).await;
}
