//! The sale of `docs/guide/hot-key.md`.

use cache_lock::cache_lock;
use mongodb::Database;
use mongodb::bson::{Bson, Document, doc};

use crate::Error;

#[derive(serde::Deserialize)]
struct Item {
    stock: i64,
}

pub(crate) async fn buy(db: Database, item: i32, order: String) -> Result<bool, Error> {
    Ok(sell(db, item, vec![order]).await?[0])
}

/// Returns for each order whether it is placed.
#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "5s", max_hold = "15s",
    bind = lock, combine = ids, max_waiters = 1000
)]
async fn sell(
    #[lock_shared] db: Database,
    item: i32,
    ids: Vec<String>,
) -> Result<Vec<bool>, Error> {
    let items = db.collection::<Item>("items");
    let items = lock.fenced(&items);
    let orders = db.collection::<Document>("orders");
    let which = doc! { "_id": item };

    lock.transaction(&db, async |session| {
        let found = items.session(session).find_for_update(which.clone()).await?;
        let stock = found.map_or(0, |item| item.stock);

        // One batch holds a whole group, so no cursor stays open.
        let find = orders.find(doc! { "_id": { "$in": &ids } }).batch_size(1001);
        let mut earlier = find.session(&mut *session).await?;
        let mut placed = Vec::new();
        while let Some(order) = earlier.next(session).await {
            if let Some(id) = order?.remove("_id") {
                placed.push(id);
            }
        }

        let mut sold = 0;
        let mut new = Vec::new();
        for id in ids.iter().map(Bson::from) {
            let is_in_stock = i64::from(sold) < stock;
            // An order and its retry may be in the same group.
            if is_in_stock && !placed.contains(&id) {
                sold += 1;
                new.push(doc! { "_id": &id });
                placed.push(id);
            }
        }

        if sold > 0 {
            let update = doc! { "$inc": { "stock": -sold } };
            items.session(session).update_one(which.clone(), update).await?;
            orders.insert_many(new).session(session).await?;
        }

        Ok(ids.iter().map(|id| placed.contains(&id.into())).collect())
    })
    .await
}
