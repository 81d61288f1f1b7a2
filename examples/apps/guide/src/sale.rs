//! The sale of `docs/guide/fencing.md`.

use cache_lock::cache_lock;
use mongodb::Database;
use mongodb::bson::{Document, doc};

use crate::Error;

#[derive(serde::Deserialize)]
struct Item {
    stock: i64,
}

#[cache_lock(prefix = "stock", key = "{item}", timeout = "5s", max_hold = "15s", bind = lock)]
pub(crate) async fn buy(db: Database, item: i32, order: String) -> Result<bool, Error> {
    let items = db.collection::<Item>("items");
    let items = lock.fenced(&items);
    let orders = db.collection::<Document>("orders");
    let which = doc! { "_id": item };

    lock.transaction(&db, async |session| {
        // From here on, all older holders are rejected.
        let found = items.session(session).find_for_update(which.clone()).await?;
        if orders.find_one(doc! { "_id": &order }).session(&mut *session).await?.is_some() {
            return Ok(true);
        }
        if found.is_none_or(|item| item.stock < 1) {
            return Ok(false);
        }

        items.session(session).update_one(which.clone(), doc! { "$inc": { "stock": -1 } }).await?;
        orders.insert_one(doc! { "_id": &order }).session(session).await?;
        Ok(true)
    })
    .await
}
