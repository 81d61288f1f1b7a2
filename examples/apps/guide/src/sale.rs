//! The sale of `docs/guide/web-service.md`.

use cache_lock::cache_lock;
use mongodb::Database;
use mongodb::bson::{Document, doc};
use mongodb::options::{CollectionOptions, ReadPreference};

use crate::Error;

/// Returns false if the item is sold out. A crash between its two writes loses a unit, so deploy
/// the version in the guide's chapter on fencing.
#[cache_lock(
    prefix = "stock",
    key = "{item}",
    timeout = "5s",
    on_drop = "finish",
    max_hold = "15s"
)]
pub(crate) async fn buy(db: Database, item: i32, order: String) -> Result<bool, Error> {
    // A secondary may not have the last holder's writes yet.
    let primary = Some(ReadPreference::Primary.into());
    let options = CollectionOptions::builder().selection_criteria(primary).build();
    let items = db.collection_with_options::<Document>("items", options.clone());
    let orders = db.collection_with_options::<Document>("orders", options);

    if orders.find_one(doc! { "_id": &order }).await?.is_some() {
        return Ok(true);
    }
    if items.find_one(doc! { "_id": item, "stock": { "$gt": 0 } }).await?.is_none() {
        return Ok(false);
    }

    items.update_one(doc! { "_id": item }, doc! { "$inc": { "stock": -1 } }).await?;
    orders.insert_one(doc! { "_id": order }).await?;
    Ok(true)
}
