//! A flash sale: 50 buyers each click twice, and MongoDB has a stock of 30. Any number of copies
//! may run at once, and any of them may be killed or paused.
//!
//! The orders are stored in the item, which suits up to about a thousand units. `group_sale.rs`
//! gives them a collection of their own.
//!
//! `scripts/with-services.sh cargo run --example checkout --features mongodb`

use std::env;

use cache_lock::{LockManager, cache_lock};
use mongodb::{Client, Collection, bson::doc, options::ReadPreference};
use serde::Deserialize;
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Deserialize)]
struct Item {
    /// An `f64` reads an Int32, an Int64 and a Double.
    stock: f64,
    #[serde(default)]
    orders: Vec<Order>,
}

#[derive(Deserialize)]
struct Order {
    buyer: u32,
}

#[derive(Clone)]
struct Shop {
    items: Collection<Item>,
}

impl Shop {
    /// Stands for a pricing service. It must change nothing, since the sale may not follow.
    async fn quote(&self, stock: f64) -> Result<i64, Error> {
        Ok(if stock > 10.0 { 45_000 } else { 50_000 })
    }
}

/// Sells each buyer one unit, at a price that depends on the stock. It is safe to retry.
#[cache_lock(prefix = "stock", key = "{id}", timeout = "20s", on_drop = "cancel", bind = lock)]
async fn buy(shop: &Shop, id: &str, buyer: u32) -> Result<bool, Error> {
    let items = lock.fenced(&shop.items);
    let item = items.find_for_update(doc! { "_id": id }).await?.ok_or("no item")?;
    let has_bought = item.orders.iter().any(|order| order.buyer == buyer);
    if has_bought || item.stock < 1.0 {
        return Ok(has_bought);
    }

    // The sale is one fenced write, so a disconnect or a crash cannot split it.
    let order = doc! { "buyer": buyer, "price": shop.quote(item.stock).await? };
    let sale = doc! { "$inc": { "stock": -1 }, "$push": { "orders": order } };
    Ok(items.update_one(doc! { "_id": id }, sale).await?)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redis = env::var("REDIS_URL").map_err(|_| "set REDIS_URL, e.g. redis://localhost")?;
    let mongo = env::var("MONGODB_URI").map_err(|_| "set MONGODB_URI, e.g. mongodb://localhost")?;

    // The manager logs its warnings through `tracing`.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();

    // All processes need the same namespace, or they do not exclude each other.
    let locks = LockManager::builder().namespace("checkout").connect(&redis).await?;
    locks.install()?;

    let db = Client::with_uri_str(mongo).await?.database("checkout");
    let shop = Shop { items: db.collection("items") };

    // Only the first copy creates the stock. To sell it again, drop the database `checkout`.
    let phone = doc! { "_id": "phone" };
    let stock = doc! { "$setOnInsert": { "stock": 30 } };
    shop.items.update_one(phone.clone(), stock).upsert(true).await?;

    let mut buyers = JoinSet::new();
    for buyer in 0..50 {
        for _ in 0..2 {
            let shop = shop.clone();
            buyers.spawn(async move { buy(&shop, "phone", buyer).await });
        }
    }

    while let Some(bought) = buyers.join_next().await {
        bought??;
    }

    // A secondary may not have the last sales yet.
    let primary = ReadPreference::Primary.into();
    let item = shop.items.find_one(phone).selection_criteria(primary).await?.ok_or("no item")?;
    println!("sold {}, left {}", item.orders.len(), item.stock);

    // Waits for releases that are still in flight.
    locks.shutdown().await;
    Ok(())
}
