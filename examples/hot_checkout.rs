//! `checkout.rs` for a hot item: one section serves the waiting buyers of all processes, with the
//! same two requests. It needs no transaction, so a killed process blocks the item only for its lease.
//!
//! The orders are stored in the item, which suits up to about a thousand units. `fleet` needs the
//! feature `serde` of cache-lock.
//!
//! `scripts/with-services.sh cargo run --example hot_checkout --features mongodb,serde`

use std::{collections::HashSet, env, time::Duration};

use cache_lock::{FenceError, LockError, LockManager, cache_lock};
use mongodb::{Client, Collection, bson::doc, options::ReadPreference};
use serde::Deserialize;
use tokio::{task::JoinSet, time::sleep};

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
    /// Stands for your pricing rule. It must change nothing, since the sale may not follow. It runs
    /// up to 1,000 times in a section, so call a slow service once for the whole group instead.
    async fn quote(&self, stock: f64) -> Result<i64, Error> {
        Ok(if stock > 10.0 { 45_000 } else { 50_000 })
    }
}

/// Sells each waiting buyer one unit, at a price that depends on the stock. It is safe to retry.
#[cache_lock(
    prefix = "stock", key = "{id}", timeout = "20s", max_hold = "15s", max_waiters = 1000,
    bind = lock, combine = buyers, fleet = "buy-v1"
)]
async fn buy(#[lock_shared] shop: Shop, id: String, buyers: Vec<u32>) -> Result<Vec<bool>, Error> {
    let items = lock.fenced(&shop.items);
    let item = items.find_for_update(doc! { "_id": &id }).await?.ok_or("no item")?;
    let mut served: HashSet<_> = item.orders.iter().map(|order| order.buyer).collect();

    let mut orders = Vec::new();
    for &buyer in &buyers {
        let stock = item.stock - orders.len() as f64;
        if stock >= 1.0 && served.insert(buyer) {
            orders.push(doc! { "buyer": buyer, "price": shop.quote(stock).await? });
        }
    }

    // The sale is one write, so a disconnect or a crash cannot split it.
    let sold = i32::try_from(orders.len())?;
    let sale = doc! { "$inc": { "stock": -sold }, "$push": { "orders": { "$each": orders } } };
    if sold > 0 && !items.update_one(doc! { "_id": &id }, sale).await? {
        return Err("no item".into());
    }
    Ok(buyers.iter().map(|buyer| served.contains(buyer)).collect())
}

/// Stands for a client that retries. A web service would respond with 503 to `Contended`.
async fn click(shop: Shop, buyer: u32) -> Result<bool, Error> {
    let mut retries = 0;

    loop {
        let error = match buy(shop.clone(), "phone".to_owned(), vec![buyer]).await {
            Ok(has_unit) => return Ok(has_unit[0]),
            Err(error) => error,
        };

        if !may_succeed(&error) || retries == 5 {
            return Err(error);
        }

        retries += 1;
        sleep(Duration::from_secs(retries)).await;
    }
}

/// After an unknown outcome, the next `buy` finds any order that was placed.
fn may_succeed(error: &Error) -> bool {
    // A buyer who was alone in the group gets the body's own error.
    if let Some(error) = error.downcast_ref::<FenceError>() {
        return matches!(error, FenceError::MongoDb(_) | FenceError::Stale { problem: None, .. });
    }

    match error.downcast_ref() {
        // Too many buyers were waiting, so nothing was sold to this one.
        Some(LockError::Contended { .. }) => true,
        // The outcome is unknown, as when the group's process was killed.
        Some(LockError::GroupFailed { .. } | LockError::Lost { .. }) => true,
        _ => false,
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redis = env::var("REDIS_URL").map_err(|_| "set REDIS_URL, e.g. redis://localhost")?;
    let mongo = env::var("MONGODB_URI").map_err(|_| "set MONGODB_URI, e.g. mongodb://localhost")?;

    // The manager logs its warnings through `tracing`.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();

    // All processes need the same namespace, or they do not exclude each other.
    let locks = LockManager::builder().namespace("hot_checkout").connect(&redis).await?;
    locks.install()?;

    let db = Client::with_uri_str(mongo).await?.database("hot_checkout");
    let shop = Shop { items: db.collection("items") };

    // Only the first copy creates the stock. To sell it again, drop the database `hot_checkout`.
    let phone = doc! { "_id": "phone" };
    let stock = doc! { "$setOnInsert": { "stock": 30 } };
    shop.items.update_one(phone.clone(), stock).upsert(true).await?;

    let mut buyers = JoinSet::new();
    for buyer in 0..50 {
        for _ in 0..2 {
            buyers.spawn(click(shop.clone(), buyer));
        }
    }

    let clicks = buyers.join_all().await;

    // Other processes may still depend on a group that this one leads.
    locks.drain(Duration::from_secs(25)).await;
    for bought in clicks {
        bought?;
    }

    // A secondary may not have the last sales yet.
    let primary = ReadPreference::Primary.into();
    let item = shop.items.find_one(phone).selection_criteria(primary).await?.ok_or("no item")?;
    println!("sold {}, left {}", item.orders.len(), item.stock);
    Ok(())
}
