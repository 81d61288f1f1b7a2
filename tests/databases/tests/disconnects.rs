//! A sale that reads and then writes loses no update when its clients disconnect.

use std::time::Duration;

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions, OnDrop, cache_lock};
use mongodb::{
    Client, Collection,
    bson::{Document, doc},
};
use test_support::{Direction, Fault, LONG_LEASE, MongoServer, Proxy, RedisServer};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{sleep, timeout},
};

type Error = Box<dyn std::error::Error + Send + Sync>;

const STOCK: i32 = 400;
const BUYERS: usize = 60;
const WRITE: Duration = Duration::from_millis(100);
const PATIENT: LockOptions = LockOptions::new().timeout(Duration::from_mins(2)).expire(LONG_LEASE);

#[derive(Clone)]
struct Shop {
    locks: LockManager,
    options: LockOptions,
    reads: Collection<Document>,
    /// The same collection, behind a slow connection.
    writes: Collection<Document>,
}

impl Shop {
    #[cache_lock(prefix = "stock", key = "7", with = self.locks, options = self.options)]
    async fn buy(&self, is_writing: &Notify) -> Result<(), Error> {
        let (stock, _) = self.stock_and_sold().await?;

        is_writing.notify_one();
        let sale = doc! { "$set": { "stock": stock - 1 }, "$inc": { "sold": 1 } };
        self.writes.update_one(doc! { "_id": 7 }, sale).await?;
        Ok(())
    }

    async fn stock_and_sold(&self) -> Result<(i32, i32), Error> {
        let item = self.reads.find_one(doc! { "_id": 7 }).await?.ok_or("the item is missing")?;
        Ok((item.get_i32("stock")?, item.get_i32("sold")?))
    }

    async fn serve(self, disconnects: bool) -> Result<(), Error> {
        let is_writing = Notify::new();
        let disconnect = async {
            is_writing.notified().await;
            sleep(WRITE / 4).await;
        };

        tokio::select! {
            bought = self.buy(&is_writing) => bought,
            () = disconnect, if disconnects => Ok(()),
        }
    }
}

/// Runs a sale in two managers, in which every tenth client gives up during its write. Returns the
/// units that were sold without being taken from the stock.
async fn lost_updates(options: LockOptions) -> Result<i32, Error> {
    let redis = RedisServer::start();
    let mongo = MongoServer::private();
    let proxy = Proxy::start(mongo.port());

    let items = async |port: u16| {
        let uri = format!("mongodb://127.0.0.1:{port}/?directConnection=true&minPoolSize=10");
        Ok::<_, Error>(Client::with_uri_str(uri).await?.database("shop").collection("items"))
    };
    let reads = items(mongo.port()).await?;
    let writes = items(proxy.port()).await?;
    writes.insert_one(doc! { "_id": 7, "stock": STOCK, "sold": 0 }).await?;
    proxy.set(Direction::Requests, Fault::Delay(WRITE));

    let mut shops = Vec::new();
    for _ in 0..2 {
        let locks = LockManager::connect(&redis.url()).await?;
        shops.push(Shop { locks, options, reads: reads.clone(), writes: writes.clone() });
    }

    let mut clients = JoinSet::new();
    for (buyer, shop) in shops.iter().cycle().take(BUYERS).enumerate() {
        clients.spawn(shop.clone().serve(buyer % 10 == 3));
    }
    for outcome in clients.join_all().await {
        outcome?;
    }

    let (stock, sold) = shops[0].stock_and_sold().await?;
    assert!(sold as usize > BUYERS * 9 / 10, "no write of a dropped body has arrived");
    Ok(stock + sold - STOCK)
}

#[tokio::test]
async fn default_loses_no_update() -> Result<(), Error> {
    assert_eq!(lost_updates(PATIENT).await?, 0);
    Ok(())
}

#[tokio::test]
async fn release_without_a_delay_loses_updates() -> Result<(), Error> {
    assert!(lost_updates(PATIENT.on_drop(OnDrop::Cancel)).await? > 0);
    Ok(())
}

#[tokio::test]
async fn fenced_body_has_the_delay_too() -> Result<(), Error> {
    let mongo = MongoServer::private();
    let proxy = Proxy::start(mongo.port());
    // Each request stays pending until its call is dropped.
    proxy.swallow();

    let uri = format!("mongodb://127.0.0.1:{}/?directConnection=true", proxy.port());
    let db = Client::with_uri_str(uri).await?.database("shop");
    let items = db.collection::<Document>("items");
    let locks = LockManager::in_memory();

    let fenced =
        async |lock: &LockGuard| lock.fenced(&items).find_for_update(doc! { "_id": 7 }).await;
    assert!(timeout(WRITE, locks.run("fenced", &PATIENT, fenced)).await.is_err());
    assert!(locks.try_lock("fenced").await?.is_none());

    let transaction = async |lock: &LockGuard| {
        lock.transaction::<_, FenceError>(&db, async |session| {
            Ok(items.find_one(doc! {}).session(session).await?)
        })
        .await
    };
    assert!(timeout(WRITE, locks.run("transaction", &PATIENT, transaction)).await.is_err());
    assert!(locks.try_lock("transaction").await?.is_none());
    Ok(())
}
