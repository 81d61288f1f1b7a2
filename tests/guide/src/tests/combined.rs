//! The sale of `docs/guide/hot-key.md`.

use cache_lock::cache_lock;
use mongodb::Database;
use mongodb::bson::{Bson, Document, doc};

use crate::Error;

pub(crate) async fn buy(db: Database, item: i32, order: String) -> Result<bool, Error> {
    Ok(sell(db, item, vec![order]).await?[0])
}

/// Returns for each order whether it is placed.
#[cache_lock(
    prefix = "stock", key = "{item}", timeout = "5s", on_drop = "finish", max_hold = "15s",
    bind = lock, combine = ids
)]
async fn sell(
    #[lock_shared] db: Database,
    item: i32,
    ids: Vec<String>,
) -> Result<Vec<bool>, Error> {
    let (items, orders) = (db.collection::<Document>("items"), db.collection::<Document>("orders"));
    let (items, which) = (lock.fenced(&items), doc! { "_id": item });
    lock.transaction(&db, async |session| {
        let found = items.session(session).find_one_and_update(which.clone(), doc! {}).await?;
        let mut stock = found.and_then(|item| item.get_i32("stock").ok()).unwrap_or(0);
        let among_ids = doc! { "_id": { "$in": &ids } };
        let mut placed = orders.distinct("_id", among_ids).session(&mut *session).await?;
        let mut new = Vec::new();
        for id in ids.iter().map(Bson::from) {
            // An order and its retry may be in the same group.
            if stock > 0 && !placed.contains(&id) {
                stock -= 1;
                new.push(doc! { "_id": &id });
                placed.push(id);
            }
        }
        if !new.is_empty() {
            let update = doc! { "$set": { "stock": stock } };
            items.session(session).update_one(which.clone(), update).await?;
            orders.insert_many(new).session(session).await?;
        }
        Ok(ids.iter().map(|id| placed.contains(&id.into())).collect())
    })
    .await
}
