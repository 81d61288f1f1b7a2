//! A program written against release caab2b62. Never edit it: see ../README.md.

use std::{error::Error, time::Duration};

use cache_lock::{FenceError, LockManager, LockOptions, OnLost, cache_lock};
use mongodb::{
    Client, Collection,
    bson::{Document, doc},
};
use test_support::MongoServer;

type Failure = Box<dyn Error + Send + Sync>;

const OPTIONS: LockOptions =
    LockOptions::new().timeout(Duration::from_secs(5)).on_lost(OnLost::Finish).fair(true);

#[cache_lock(prefix = "stock", key = "{id}", bind = lock, on_drop = "cancel")]
async fn stock(items: &Collection<Document>, id: i32) -> Result<i32, Failure> {
    let items = lock.fenced(items);
    let item = items.find_for_update(doc! { "_id": id }).await?;

    Ok(item.ok_or("no item")?.get_i32("stock")?)
}

#[tokio::test]
async fn find_for_update_reads_and_raises_the_fence() -> Result<(), Failure> {
    let server = MongoServer::private();
    let client = Client::with_uri_str(server.uri()).await?;
    let items = client.database("shop").collection("items");
    items.insert_one(doc! { "_id": 7, "stock": 3 }).await?;

    let older = LockManager::in_memory().lock("stock:7").await?;
    assert_eq!(LockManager::in_memory().scope(stock(&items, 7)).await?, 3);

    let mut session = client.start_session().await?;
    let late = older.fenced(&items).session(&mut session).find_for_update(doc! { "_id": 7 }).await;
    assert!(matches!(late, Err(FenceError::Stale { token, .. }) if token == older.token()));
    Ok(())
}

#[test]
fn options_open_from_text() -> Result<(), Failure> {
    let stored = r#"{"timeout":"5s","on_lost":"finish","fair":true}"#;

    assert_eq!(serde_json::from_str::<LockOptions>(stored)?, OPTIONS);
    assert_eq!(serde_json::to_string(&OPTIONS)?, stored);
    Ok(())
}

#[test]
fn options_open_from_a_binary_format_between_other_values() {
    let stored = [7, 1, 2, b'5', b's', 0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 1, 1, 1];
    let job = (7_u8, OPTIONS, 1_u8);

    assert_eq!(postcard::from_bytes(&stored[1..17]), Ok(OPTIONS));
    assert_eq!(postcard::to_slice(&job, &mut [0; 64]).as_deref(), Ok(&stored[..]));
    assert_eq!(postcard::from_bytes(&stored), Ok(job));
}
