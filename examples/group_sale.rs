//! A flash sale that serves all waiting buyers in one fenced MongoDB transaction. 500 buyers each
//! click twice, and get at most one of 300 pieces. Any number of copies may run at once.
//!
//! `scripts/with-services.sh cargo run --example group_sale --features mongodb`

use std::{collections::HashSet, env, time::Duration};

use cache_lock::{LockManager, cache_lock};
use mongodb::bson::{Bson, Document, doc};
use mongodb::{Client, Database};
use tokio::task::JoinSet;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, PartialEq)]
enum Sale {
    Bought,
    AlreadyBought,
    SoldOut,
    UnknownItem,
}

/// Runs once for the buyers of all waiting calls, and returns one result for each buyer.
#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "60s",
    bind = lock, combine = buyers, on_drop = "finish"
)]
async fn sell(
    #[lock_shared] db: Database,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<Sale>, Error> {
    let (items, orders) = (db.collection::<Document>("items"), db.collection::<Document>("orders"));
    // An order's ID names its buyer, so a buyer can safely retry after an error.
    let ids: Vec<_> = buyers.iter().map(|buyer| format!("{item}/{buyer}")).collect();
    let (items, which) = (lock.fenced(&items), doc! { "_id": item });
    lock.transaction(&db, async |session| {
        // This write raises the fence, so it guards the whole transaction.
        let found = items.session(session).find_one_and_update(which.clone(), doc! {}).await?;
        let mut stock = match found.as_ref().map(|found| found.get("stock")) {
            Some(Some(&Bson::Int32(stock))) => stock.into(),
            Some(Some(&Bson::Int64(stock))) => stock,
            Some(Some(&Bson::Double(stock))) if stock.fract() == 0.0 => stock as i64,
            Some(_) => Err("the item's stock must be a whole number")?,
            None => return Ok(vec![Sale::UnknownItem; ids.len()]),
        };

        // One batch holds a whole group, so no cursor stays open.
        let find = orders.find(doc! { "_id": { "$in": &ids } }).batch_size(1001);
        let mut served = HashSet::new();
        let mut earlier = find.session(&mut *session).await?;
        while let Some(order) = earlier.next(session).await {
            served.insert(order?.get_str("_id")?.to_owned());
        }

        let (mut sales, mut new_orders) = (Vec::new(), Vec::new());
        for id in &ids {
            sales.push(if served.contains(id) {
                Sale::AlreadyBought
            } else if stock < 1 {
                Sale::SoldOut
            } else {
                stock -= 1;
                served.insert(id.clone());
                new_orders.push(doc! { "_id": id, "item": item });
                Sale::Bought
            });
        }
        if !new_orders.is_empty() {
            let take = doc! { "$inc": { "stock": -i32::try_from(new_orders.len())? } };
            items.session(session).update_one(which.clone(), take).await?;
            orders.insert_many(new_orders).session(session).await?;
        }
        Ok(sales)
    })
    .await
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let redis = env::var("REDIS_URL").map_err(|_| "set REDIS_URL, e.g. redis://localhost")?;
    let mongo = env::var("MONGODB_URI").map_err(|_| "set MONGODB_URI to a replica set")?;
    let locks = LockManager::connect(&redis).await?;
    locks.install()?;

    // Only the first copy creates the stock. To sell it again, drop the database `group_sale`.
    let db = Client::with_uri_str(mongo).await?.database("group_sale");
    let (items, stock) = (db.collection::<Document>("items"), doc! { "stock": 300 });
    items.update_one(doc! { "_id": 7 }, doc! { "$setOnInsert": stock }).upsert(true).await?;

    let clicks: JoinSet<_> = (0..1000).map(|click| sell(db.clone(), 7, vec![click / 2])).collect();
    let mut sales = Vec::new();
    for sale in clicks.join_all().await {
        sales.extend(sale?);
    }
    let count = |wanted| sales.iter().filter(|sale| **sale == wanted).count();
    let [sold, repeated, refused] = [Sale::Bought, Sale::AlreadyBought, Sale::SoldOut].map(count);
    let groups = locks.stats().groups;
    println!("sold {sold}, repeated {repeated}, refused {refused}, transactions {groups}");

    // Waits for sales that are still running, and for their releases.
    locks.drain(Duration::from_secs(80)).await;
    Ok(())
}
