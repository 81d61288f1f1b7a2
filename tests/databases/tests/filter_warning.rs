//! The warning about a condition without an `_id`. It is logged once in a process, so this test has
//! a process of its own.

#[path = "fenced/log.rs"]
mod log;

use cache_lock::{FenceError, LockManager};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::MongoServer;

#[tokio::test]
async fn condition_without_an_id_warns_once() -> Result<(), FenceError> {
    let log = log::Log::record();
    let client = Client::with_uri_str(MongoServer::start().uri()).await?;
    let items = client.database("filter_warning").collection::<Document>("items");
    let lock = LockManager::in_memory().lock("item").await.expect("the lock is free");

    for (filter, warnings) in [
        (doc! { "sku": "secret" }, 0),
        (doc! { "$and": [{ "shop": 1 }, { "sku": { "$eq": "secret" } }] }, 0),
        (doc! { "$and": [{ "_id": 1 }, { "stock": { "$gt": 0 } }] }, 0),
        (doc! { "sku": "secret", "stock": { "$gt": 0 } }, 1),
        (doc! { "_id": { "$ne": 1 } }, 1),
    ] {
        lock.fenced(&items).update_one(filter.clone(), doc! {}).await?;
        assert_eq!(log.count(&["WARN", "`_id`", "filter_warning.items"]), warnings, "{filter}");
    }

    assert_eq!(log.count(&["secret"]), 0);
    Ok(())
}
