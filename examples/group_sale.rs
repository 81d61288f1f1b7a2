//! A flash sale that serves all waiting buyers in one fenced MongoDB transaction. 500 buyers each
//! click twice, and get at most one of 300 units. Any number of copies may run at once.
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
    prefix = "stock", key = "{item}", timeout = "20s",
    bind = lock, combine = buyers, on_drop = "finish"
)]
async fn sell(
    #[lock_shared] db: Database,
    item: u32,
    buyers: Vec<u32>,
) -> Result<Vec<Sale>, Error> {
    let items = db.collection::<Document>("items");
    let items = lock.fenced(&items);
    let orders = db.collection::<Document>("orders");
    let which = doc! { "_id": item };

    // An order's ID names its buyer, so a buyer can safely retry after an error.
    let ids: Vec<_> = buyers.iter().map(|buyer| format!("{item}/{buyer}")).collect();

    lock.transaction(&db, async |session| {
        // This raises the fence, so it guards the whole transaction.
        let found = items.session(session).find_for_update(which.clone()).await?;
        let Some(found) = found else { return Ok(vec![Sale::UnknownItem; ids.len()]) };

        let mut stock = match found.get("stock") {
            Some(&Bson::Int32(stock)) => i64::from(stock),
            Some(&Bson::Int64(stock)) => stock,
            Some(&Bson::Double(stock)) if stock.fract() == 0.0 => stock as i64,
            _ => Err("the item's stock must be a whole number")?,
        };

        // One batch holds a whole group, so no cursor stays open.
        let find = orders.find(doc! { "_id": { "$in": &ids } }).batch_size(1001);
        let mut served = HashSet::new();
        let mut earlier = find.session(&mut *session).await?;
        while let Some(order) = earlier.next(session).await {
            served.insert(order?.get_str("_id")?.to_owned());
        }

        let mut sales = Vec::new();
        let mut new_orders = Vec::new();
        for id in &ids {
            if served.contains(id) {
                sales.push(Sale::AlreadyBought);
            } else if stock < 1 {
                sales.push(Sale::SoldOut);
            } else {
                stock -= 1;
                served.insert(id.clone());
                new_orders.push(doc! { "_id": id, "item": item });
                sales.push(Sale::Bought);
            }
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

    // If the body fails for a group, only the log has its error.
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();

    let locks = LockManager::connect(&redis).await?;
    locks.install()?;

    // Only the first copy creates the stock. To sell it again, drop the database `group_sale`.
    let db = Client::with_uri_str(mongo).await?.database("group_sale");
    let items = db.collection::<Document>("items");
    let stock = doc! { "stock": 300 };
    items.update_one(doc! { "_id": 7 }, doc! { "$setOnInsert": stock }).upsert(true).await?;

    let mut clicks = JoinSet::new();
    for click in 0..1000 {
        let buyer = click / 2;
        clicks.spawn(sell(db.clone(), 7, vec![buyer]));
    }

    let mut sales = Vec::new();
    for sale in clicks.join_all().await {
        sales.extend(sale?);
    }

    let count = |wanted| sales.iter().filter(|sale| **sale == wanted).count();
    let sold = count(Sale::Bought);
    let repeated = count(Sale::AlreadyBought);
    let refused = count(Sale::SoldOut);
    let groups = locks.stats().groups;
    println!("sold {sold}, repeated {repeated}, refused {refused}, transactions {groups}");

    // Waits for sales that are still running, and for their releases.
    locks.drain(Duration::from_secs(25)).await;
    Ok(())
}
