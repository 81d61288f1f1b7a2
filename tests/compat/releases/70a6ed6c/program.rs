//! A program written against release 70a6ed6c. Never edit it: see ../README.md.

use std::{error::Error, time::Duration};

use cache_lock::{Contention, FenceError, LockError, LockManager, LockOptions, cache_lock};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::MongoServer;

type Failure = Box<dyn Error + Send + Sync>;

const OPTIONS: LockOptions = LockOptions::new().timeout(Duration::from_secs(5)).max_waiters(300);
const ONE: usize = 1;

#[cache_lock(prefix = "room", timeout = "1m", max_waiters = ONE, with = locks)]
async fn reserve(locks: &LockManager) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn max_waiters_refuses_a_call() -> Result<(), Failure> {
    let locks = LockManager::in_memory();
    let holder = locks.lock("room").await?;

    let second = async {
        let refused = reserve(&locks).await;
        drop(holder);
        refused
    };
    let (first, second) = tokio::join!(biased; reserve(&locks), second);

    first?;
    assert!(matches!(second, Err(LockError::Contended { cause: Contention::MaxWaiters(1), .. })));
    Ok(())
}

#[tokio::test]
async fn fence_that_is_no_number_has_a_problem() -> Result<(), Failure> {
    let server = MongoServer::private();
    let client = Client::with_uri_str(server.uri()).await?;
    let items = client.database("shop").collection::<Document>("items");
    items.insert_one(doc! { "_id": 7, "shop": "eu", "fence": "wood" }).await?;

    let lock = LockManager::in_memory().lock("stock:7").await?;
    let items = lock.fenced(&items).shard_key(&["shop"]);
    let read = items.find_for_update(doc! { "_id": 7, "shop": "eu" }).await;

    assert!(matches!(read, Err(FenceError::Stale { problem: Some(_), .. })));
    Ok(())
}

#[test]
fn options_open_from_text() -> Result<(), Failure> {
    let limited = r#"{"timeout":"5s","max_waiters":300}"#;
    let unlimited = r#"{"timeout":"5s","max_waiters":"unlimited"}"#;

    for (stored, options) in [(limited, OPTIONS), (unlimited, OPTIONS.max_waiters(usize::MAX))] {
        assert_eq!(serde_json::from_str::<LockOptions>(stored)?, options);
        assert_eq!(serde_json::to_string(&options)?, stored);
    }
    Ok(())
}

#[test]
fn options_open_from_a_binary_format_between_other_values() {
    let stored = [7, 1, 2, b'5', b's', 0, 0, 0, 0, 0, 0, 0, 1, 4, 3, b'3', b'0', b'0', 0, 0, 1];
    let job = (7_u8, OPTIONS, 1_u8);

    assert_eq!(postcard::to_slice(&job, &mut [0; 64]).as_deref(), Ok(&stored[..]));
    assert_eq!(postcard::from_bytes(&stored), Ok(job));
}
