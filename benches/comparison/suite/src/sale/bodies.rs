//! The bodies of the examples, and the types that they read. A test in `tests/it/docs.rs` keeps
//! them the same.

use std::collections::HashSet;

use cache_lock::LockGuard;
use mongodb::{
    Collection, Database,
    bson::{Bson, Document, doc},
};
use serde::Deserialize;

use crate::Error;

#[derive(Deserialize)]
pub(super) struct Item {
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
pub(super) struct Shop {
    pub(super) items: Collection<Item>,
}

impl Shop {
    async fn quote(&self, stock: f64) -> Result<i64, Error> {
        Ok(if stock > 10.0 { 45_000 } else { 50_000 })
    }
}

#[derive(Clone, PartialEq)]
pub(super) enum Sale {
    Bought,
    AlreadyBought,
    SoldOut,
    UnknownItem,
}

pub(super) async fn checkout(
    lock: &LockGuard,
    shop: &Shop,
    id: &str,
    buyer: u32,
) -> Result<bool, Error> {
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

pub(super) async fn hot_checkout(
    lock: &LockGuard,
    shop: Shop,
    id: String,
    buyers: Vec<u32>,
) -> Result<Vec<bool>, Error> {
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

pub(super) async fn group_sale(
    lock: &LockGuard,
    db: Database,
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
