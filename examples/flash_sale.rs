//! A flash sale: 1,000 buyers compete for a stock of 300 in MongoDB. Any number of copies may run
//! at once. Remove the attribute and it oversells.
//!
//! `scripts/with-services.sh cargo run --example flash_sale --features mongodb`

use std::env;

use cache_lock::{LockManager, cache_lock};
use mongodb::{
    Client, Collection,
    bson::{Document, doc},
};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[cache_lock(prefix = "stock", key = "{item}", timeout = "60s", expire = "10s")]
async fn buy(items: &Collection<Document>, item: &str) -> Result<bool, Error> {
    if items.find_one(doc! { "_id": item, "stock": { "$gt": 0 } }).await?.is_none() {
        return Ok(false);
    }
    items.update_one(doc! { "_id": item }, doc! { "$inc": { "stock": -1 } }).await?;
    Ok(true)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redis = env::var("REDIS_URL").map_err(|_| "set REDIS_URL, e.g. redis://localhost")?;
    let mongo = env::var("MONGODB_URI").map_err(|_| "set MONGODB_URI, e.g. mongodb://localhost")?;

    // The attribute uses the installed manager, in every task of this process.
    let locks = LockManager::connect(&redis).await?;
    locks.install()?;

    // Only the first copy creates the stock. To sell it again, drop the database `flash_sale`.
    let items = Client::with_uri_str(mongo).await?.database("flash_sale").collection("items");
    let phone = doc! { "_id": "phone" };
    items.update_one(phone.clone(), doc! { "$setOnInsert": { "stock": 300 } }).upsert(true).await?;

    let mut buyers = JoinSet::new();
    for _ in 0..1000 {
        let items = items.clone();
        buyers.spawn(async move { buy(&items, "phone").await });
    }

    let mut sold = 0;
    while let Some(bought) = buyers.join_next().await {
        sold += u32::from(bought??);
    }

    let item = items.find_one(phone).await?.ok_or("no such item")?;
    let left = item.get("stock").ok_or("the item has no stock")?;
    println!("sold {sold}, left {left}");

    // Waits for releases that are still in flight.
    locks.shutdown().await;
    Ok(())
}
