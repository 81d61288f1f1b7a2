//! The MongoDB call behind each step of a purchase.

use std::collections::HashSet;

use cache_lock::LockGuard;
use mongodb::bson::{Document, doc, to_bson};
use mongodb::error::{ErrorKind, WriteFailure};
use mongodb::{Collection, Database};

use super::{Inventory, InventoryError, Result};
use crate::sale::model::{Item, Order};

const DUPLICATE_KEY: i32 = 11000;

/// Items and orders in a database that only this run uses.
#[derive(Debug, Clone)]
pub struct MongoInventory {
    database: Database,
    items: Collection<Item>,
    orders: Collection<Order>,
}

impl MongoInventory {
    /// The inventory in `database`, which must read from the primary and write to the majority.
    #[must_use]
    pub fn new(database: Database) -> Self {
        let items = database.collection("items");
        let orders = database.collection("orders");
        Self { database, items, orders }
    }

    /// The name of the database.
    #[must_use]
    pub fn name(&self) -> &str {
        self.database.name()
    }

    /// Returns whether the filter matched a document.
    async fn update_item(&self, filter: Document, update: Document) -> Result<bool> {
        Ok(self.items.update_one(filter, update).await?.matched_count == 1)
    }
}

/// Whether an insert failed only because of duplicate keys.
fn is_duplicate_key(error: &mongodb::error::Error) -> bool {
    match error.kind.as_ref() {
        ErrorKind::Write(WriteFailure::WriteError(write)) => write.code == DUPLICATE_KEY,
        ErrorKind::InsertMany(failure) => {
            let mut writes = failure.write_errors.iter().flatten();
            failure.write_concern_error.is_none() && writes.all(|write| write.code == DUPLICATE_KEY)
        }
        _ => false,
    }
}

impl Inventory for MongoInventory {
    async fn add_items(&self, items: &[Item]) -> Result<()> {
        self.items.insert_many(items).await?;
        Ok(())
    }

    async fn item(&self, id: &str) -> Result<Item> {
        let item = self.items.find_one(doc! { "_id": id }).await?;
        item.ok_or_else(|| InventoryError::UnknownItem(id.to_owned()))
    }

    async fn write_stock(&self, id: &str, stock: i64) -> Result<()> {
        let update = doc! { "$set": { "stock": stock } };
        existing(id, self.update_item(doc! { "_id": id }, update).await?)
    }

    async fn take_piece(&self, id: &str) -> Result<bool> {
        let available = doc! { "_id": id, "stock": { "$gte": 1 } };
        self.update_item(available, doc! { "$inc": { "stock": -1 } }).await
    }

    async fn claim(&self, lock: &LockGuard, id: &str) -> Result<Item> {
        let items = lock.fenced(&self.items);
        let item = items.find_for_update(doc! { "_id": id }).await?;
        item.ok_or_else(|| InventoryError::UnknownItem(id.to_owned()))
    }

    async fn sell(&self, lock: &LockGuard, stock: i64, order: &Order) -> Result<()> {
        let pending = to_bson(order).map_err(mongodb::error::Error::from)?;
        let update = doc! { "$set": { "stock": stock, "pending": pending } };
        let items = lock.fenced(&self.items);
        existing(&order.item, items.update_one(doc! { "_id": &order.item }, update).await?)
    }

    async fn clear_pending(&self, order: &Order) -> Result<bool> {
        let pending = doc! { "_id": &order.item, "pending._id": &order.id };
        self.update_item(pending, doc! { "$unset": { "pending": "" } }).await
    }

    async fn insert_order(&self, order: &Order) -> Result<()> {
        match self.orders.insert_one(order).await {
            Err(error) if !is_duplicate_key(&error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn has_order(&self, id: &str) -> Result<bool> {
        Ok(self.orders.find_one(doc! { "_id": id }).await?.is_some())
    }

    async fn sell_group(
        &self,
        lock: &LockGuard,
        id: &str,
        stock: i64,
        orders: &[Order],
    ) -> Result<()> {
        let group = to_bson(orders).map_err(mongodb::error::Error::from)?;
        let update = doc! { "$set": { "stock": stock, "pending_group": group } };
        existing(id, lock.fenced(&self.items).update_one(doc! { "_id": id }, update).await?)
    }

    async fn clear_pending_group(&self, order: &Order) -> Result<bool> {
        let pending = doc! { "_id": &order.item, "pending_group._id": &order.id };
        self.update_item(pending, doc! { "$unset": { "pending_group": "" } }).await
    }

    async fn insert_orders(&self, orders: &[Order]) -> Result<()> {
        // An ordered insert would stop at the first order that exists.
        match self.orders.insert_many(orders).ordered(false).await {
            Err(error) if !is_duplicate_key(&error) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn existing_orders(&self, orders: &[Order]) -> Result<HashSet<String>> {
        let ids: Vec<_> = orders.iter().map(|order| &order.id).collect();
        let found = self.orders.distinct("_id", doc! { "_id": { "$in": ids } }).await?;
        Ok(found.iter().filter_map(|id| id.as_str().map(str::to_owned)).collect())
    }

    async fn orders_of(&self, item: &str) -> Result<Vec<Order>> {
        // The range lets MongoDB use the index of `_id`, instead of reading the orders of all items.
        let first = Order::id_prefix(item);
        let ids = doc! { "$gte": &first, "$lt": format!("{first}{}", char::MAX) };

        let mut cursor = self.orders.find(doc! { "_id": ids, "item": item }).await?;
        let mut orders = Vec::new();
        while cursor.advance().await? {
            orders.push(cursor.deserialize_current()?);
        }
        Ok(orders)
    }

    async fn discard(&self) -> Result<()> {
        example_support::drop_collections(&self.database).await?;
        Ok(())
    }
}

/// A write by `_id` matches nothing only if the item has been deleted.
fn existing(id: &str, has_matched: bool) -> Result<()> {
    if has_matched { Ok(()) } else { Err(InventoryError::UnknownItem(id.to_owned())) }
}
