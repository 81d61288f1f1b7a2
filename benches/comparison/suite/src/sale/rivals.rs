//! Sales without a lock. Each returns for each buyer whether that buyer has a unit.

use std::collections::HashSet;

use mongodb::{
    ClientSession, Collection, Database,
    bson::{Document, doc},
    error::Result,
    options::{ReturnDocument, WriteConcern},
};
use serde::Deserialize;

/// As in `checkout.rs`, this many units have the higher price.
const LAST_UNITS: i32 = 10;
const PRICE: i64 = 45_000;
const LAST_PRICE: i64 = 50_000;

fn items(db: &Database) -> Collection<Document> {
    db.collection("items")
}

fn stock_of(item: Option<Document>) -> usize {
    item.and_then(|item| item.get_i32("stock").ok()?.try_into().ok()).unwrap_or(0)
}

/// The rule of `checkout.rs` as a conditional update. Only the last buyers need more requests.
pub(super) async fn conditional_update(db: &Database, id: &str, buyer: u32) -> Result<bool> {
    for (above, price) in [(LAST_UNITS, PRICE), (0, LAST_PRICE)] {
        let may_buy =
            doc! { "_id": id, "stock": { "$gt": above }, "orders.buyer": { "$ne": buyer } };
        let order = doc! { "buyer": buyer, "price": price };
        let sale = doc! { "$inc": { "stock": -1 }, "$push": { "orders": order } };

        if items(db).update_one(may_buy, sale).await?.matched_count == 1 {
            return Ok(true);
        }
    }

    Ok(items(db).count_documents(doc! { "_id": id, "orders.buyer": buyer }).await? == 1)
}

/// The same rule for a group. A pipeline rebuilds all orders of the item, so a plain update goes
/// first. It suffices if all buyers are new and get the usual price.
pub(super) async fn grouped_update(db: &Database, id: &str, buyers: &[u32]) -> Result<Vec<bool>> {
    let distinct: HashSet<_> = buyers.iter().collect();
    let orders =
        Vec::from_iter(distinct.iter().map(|buyer| doc! { "buyer": **buyer, "price": PRICE }));
    let sold = orders.len() as i32;

    let is_usual = doc! { "_id": id, "stock": { "$gte": sold + LAST_UNITS }, "orders.buyer": { "$nin": buyers } };
    let sale = doc! { "$inc": { "stock": -sold }, "$push": { "orders": { "$each": orders } } };
    if items(db).update_one(is_usual, sale).await?.matched_count == 1 {
        return Ok(vec![true; buyers.len()]);
    }

    pipeline_update(db, id, buyers).await
}

#[derive(Deserialize)]
struct Reply {
    refused: HashSet<u32>,
}

async fn pipeline_update(db: &Database, id: &str, buyers: &[u32]) -> Result<Vec<bool>> {
    let without_order = doc! { "$setDifference": [buyers, "$orders.buyer"] };
    let is_early = doc! { "$gt": [{ "$subtract": ["$stock", "$$this"] }, LAST_UNITS] };
    let order = doc! {
        "buyer": { "$arrayElemAt": ["$new", "$$this"] },
        "price": { "$cond": [is_early, PRICE, LAST_PRICE] },
    };
    let orders = doc! { "$map": { "input": { "$range": [0, { "$size": "$new" }] }, "in": order } };

    let sale = vec![
        doc! { "$set": { "new": { "$slice": [&without_order, "$stock"] } } },
        doc! { "$set": {
            "stock": { "$subtract": ["$stock", { "$size": "$new" }] },
            "orders": { "$concatArrays": ["$orders", orders] },
            "new": "$$REMOVE",
        } },
    ];

    // The reply leaves out the orders, which would take longer to send and to parse.
    let items = db.collection::<Reply>("items");
    let update = items.find_one_and_update(doc! { "_id": id }, sale);
    let update = update.projection(doc! { "refused": without_order });
    let reply = update.return_document(ReturnDocument::After).await?;

    let has_unit = |buyer| reply.as_ref().is_some_and(|reply| !reply.refused.contains(buyer));
    Ok(buyers.iter().map(has_unit).collect())
}

/// The transaction of `group_sale.rs`. The driver repeats it after a write conflict.
pub(super) async fn transaction(db: &Database, item: u32, buyers: &[u32]) -> Result<Vec<bool>> {
    let ids: Vec<_> = buyers.iter().map(|buyer| format!("{item}/{buyer}")).collect();
    let mut session = db.client().start_session().await?;

    let transaction = session.start_transaction().write_concern(WriteConcern::majority());
    transaction
        .and_run((db, ids), |session, (db, ids)| Box::pin(sell_in(session, db, item, ids)))
        .await
}

async fn sell_in(
    session: &mut ClientSession,
    db: &Database,
    item: u32,
    ids: &[String],
) -> Result<Vec<bool>> {
    let items = items(db);
    let orders = db.collection::<Document>("orders");
    let which = doc! { "_id": item };

    // With a write, a transaction that has to be repeated fails in its first request.
    let first = items.find_one_and_update(which.clone(), doc! { "$inc": { "version": 1 } });
    let stock = stock_of(first.session(&mut *session).await?);

    let find = orders.find(doc! { "_id": { "$in": ids } }).batch_size(1001);
    let mut earlier = find.session(&mut *session).await?;
    let mut served = HashSet::new();
    while let Some(order) = earlier.next(session).await {
        served.extend(order?.get_str("_id").map(str::to_owned));
    }

    let mut new_orders = Vec::new();
    for id in ids {
        if new_orders.len() < stock && served.insert(id.clone()) {
            new_orders.push(doc! { "_id": id, "item": item });
        }
    }

    if !new_orders.is_empty() {
        let take = doc! { "$inc": { "stock": -(new_orders.len() as i32) } };
        items.update_one(which, take).session(&mut *session).await?;
        orders.insert_many(new_orders).session(session).await?;
    }

    Ok(ids.iter().map(|id| served.contains(id)).collect())
}

/// Takes the units, and then stores the orders. A crash in between loses those units, and a buyer
/// who retries gets a second one.
pub(super) async fn two_writes(db: &Database, item: u32, buyers: &[u32]) -> Result<Vec<bool>> {
    let rest = doc! { "$max": [0, { "$subtract": ["$stock", buyers.len() as i32] }] };
    let take = vec![doc! { "$set": { "stock": rest } }];
    let stock = stock_of(items(db).find_one_and_update(doc! { "_id": item }, take).await?);

    if stock > 0 {
        let orders = buyers.iter().take(stock).map(|buyer| doc! { "item": item, "buyer": buyer });
        db.collection::<Document>("orders").insert_many(orders).await?;
    }

    Ok((0..buyers.len()).map(|position| position < stock).collect())
}
