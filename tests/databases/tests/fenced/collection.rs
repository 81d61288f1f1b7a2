//! G2 in MongoDB: a stale holder writes nothing, and gets an error.

use std::{
    assert_matches,
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions, cache_lock};
use mongodb::{
    Client, Collection, Database, IndexModel,
    bson::{Bson, Document, doc, oid::ObjectId},
    event::{EventHandler, command::CommandEvent},
    options::{ClientOptions, IndexOptions},
};
use serde::{Deserialize, Serialize};
use test_support::MongoServer;

use crate::common::{assert_stale, holders};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Item {
    #[serde(rename = "_id")]
    id: i32,
    stock: i32,
}

const ITEM: Item = Item { id: 7, stock: 3 };

/// Runs a test in its own database, which is dropped if the test passes.
async fn in_database(test: impl AsyncFn(&Database)) {
    let client =
        Client::with_uri_str(MongoServer::start().uri()).await.expect("the server is reachable");
    let database = client.database(&format!("fenced_test_{}", ObjectId::new().to_hex()));
    test(&database).await;
    database.drop().await.expect("the server replies");
}

fn set(stock: i32) -> Document {
    doc! { "$set": { "stock": stock } }
}

async fn raw(items: &Collection<Item>) -> Document {
    let found = items.clone_with_type::<Document>().find_one(doc! { "_id": ITEM.id }).await;
    found.expect("the server replies").expect("the document exists")
}

#[tokio::test]
async fn stale_holder_writes_nothing() {
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        items.insert_one(ITEM).await.expect("the server replies");
        let [older, newer] = holders().await;
        let (late, items_of_newer) = (older.fenced(&items), newer.fenced(&items));
        let which = || doc! { "_id": ITEM.id };

        assert!(late.update_one(which(), set(2)).await.expect("the holder is the first"));
        let seen = items_of_newer.find_for_update(which()).await;
        assert_eq!(seen.expect("the holder is newer"), Some(Item { stock: 2, ..ITEM }));

        assert_stale(late.find_one_and_update(which(), set(9)).await, &older);
        assert_stale(late.update_one(which(), set(9)).await, &older);
        assert_stale(late.insert_one(&ITEM).await, &older);
        assert_stale(late.delete_one(which()).await, &older);
        assert_eq!(
            raw(&items).await,
            doc! { "_id": ITEM.id, "stock": 2, "fence": newer.token().as_i64() }
        );

        assert!(
            items_of_newer.update_one(which(), set(1)).await.expect("the holder is the newest")
        );
        assert!(items_of_newer.delete_one(which()).await.expect("the holder is the newest"));
    })
    .await;
}

#[tokio::test]
async fn missing_document_is_not_an_error() {
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        let [lock, _] = holders().await;
        let fenced = lock.fenced(&items);
        let which = || doc! { "_id": ITEM.id };
        let found =
            fenced.find_one_and_update(which(), set(1)).await.expect("the holder is not stale");
        assert_eq!(found, None);
        assert!(!fenced.update_one(which(), set(1)).await.expect("the holder is not stale"));
        assert!(!fenced.delete_one(which()).await.expect("the holder is not stale"));
        assert_eq!(items.count_documents(doc! {}).await.expect("the server replies"), 0);
    })
    .await;
}

#[tokio::test]
async fn insert_distinguishes_taken_from_stale() {
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        let [older, newer] = holders().await;
        assert!(older.fenced(&items).insert_one(&ITEM).await.expect("the holder is the first"));
        assert_eq!(raw(&items).await.get_i64("fence").ok(), Some(older.token().as_i64()));
        for lock in [&older, &newer] {
            assert!(!lock.fenced(&items).insert_one(&ITEM).await.expect("the holder is not stale"));
        }
        assert_stale(older.fenced(&items).insert_one(&ITEM).await, &older);

        // Deleting a document deletes its fence too, which is a documented limit.
        let deleted = newer.fenced(&items).delete_one(doc! { "_id": ITEM.id }).await;
        assert!(deleted.expect("the holder is newer"));
        assert!(older.fenced(&items).insert_one(&ITEM).await.expect("the holder is not stale"));
    })
    .await;
}

#[tokio::test]
async fn fenced_insert_serialises_like_the_driver() {
    /// An `IpAddr` serialises as text in JSON and as bytes in BSON, so it reveals which serialiser
    /// was used.
    #[derive(Serialize, Deserialize)]
    struct Visit {
        _id: ObjectId,
        from: IpAddr,
        fence: i64,
    }
    in_database(async |database| {
        let visits = database.collection::<Visit>("visits");
        let visit = |fence| Visit { _id: ObjectId::new(), from: Ipv4Addr::LOCALHOST.into(), fence };
        let [lock, _] = holders().await;
        let token = lock.token().as_i64();
        visits.insert_one(visit(token)).await.expect("the server replies");
        assert!(lock.fenced(&visits).insert_one(&visit(0)).await.expect("the document is new"));
        let mut found =
            visits.clone_with_type::<Document>().find(doc! {}).await.expect("the server replies");
        let mut documents = Vec::new();
        while found.advance().await.expect("the server replies") {
            let mut document = found.deserialize_current().expect("a document");
            assert_matches!(document.remove("_id"), Some(Bson::ObjectId(_)));
            documents.push(document);
        }
        assert_eq!(documents.len(), 2);
        assert_eq!(documents[0], documents[1]);
    })
    .await;
}

#[tokio::test]
async fn document_without_a_fence_accepts_any_holder() {
    in_database(async |database| {
        let items = database.collection::<Document>("items");
        let [older, newer] = holders().await;
        let documents =
            [doc! { "_id": 1 }, doc! { "_id": 2, "fence": null }, doc! { "_id": 3, "fence": 0 }];
        items.insert_many(documents).await.expect("the server replies");
        for id in 1..=3 {
            let raised = newer.fenced(&items).find_for_update(doc! { "_id": id }).await;
            let raised = raised.expect("the holder is not stale").expect("the document exists");
            assert_eq!(raised.get_i64("fence").ok(), Some(newer.token().as_i64()));
            assert_stale(older.fenced(&items).update_one(doc! { "_id": id }, set(9)).await, &older);
        }
    })
    .await;
}

#[tokio::test]
async fn fence_field_of_another_type_is_left_alone() {
    in_database(async |database| {
        let gardens = database.collection::<Document>("gardens");
        gardens
            .insert_one(doc! { "_id": 7, "fence": "of wood" })
            .await
            .expect("the server replies");
        let [lock, _] = holders().await;
        let which = || doc! { "_id": 7 };
        assert_stale(lock.fenced(&gardens).update_one(which(), set(1)).await, &lock);
        let fenced = lock.fenced(&gardens).field("token");
        let found = fenced.find_one_and_update(which(), set(1)).await.expect("the server replies");
        let token = lock.token().as_i64();
        assert_eq!(found, Some(doc! { "_id": 7, "fence": "of wood", "stock": 1, "token": token }));
    })
    .await;
}

#[tokio::test]
async fn holder_is_stale_even_if_its_filter_no_longer_matches() {
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        items.insert_one(ITEM).await.expect("the server replies");
        let [older, newer] = holders().await;
        let available = || doc! { "_id": ITEM.id, "$or": [{ "stock": 3 }, { "stock": 4 }] };
        assert!(
            newer
                .fenced(&items)
                .update_one(available(), set(0))
                .await
                .expect("the holder is newer")
        );
        assert_stale(older.fenced(&items).update_one(available(), set(2)).await, &older);
        let again = newer.fenced(&items).update_one(available(), set(2)).await;
        assert!(!again.expect("the holder is the newest"), "the filter finds none");
    })
    .await;
}

#[tokio::test]
async fn filter_may_use_the_fence_or_another_unique_field() {
    in_database(async |database| {
        let rooms = database.collection::<Document>("rooms");
        let unique = IndexOptions::builder().unique(true).build();
        let by_number = IndexModel::builder().keys(doc! { "number": 1 }).options(unique).build();
        rooms.create_index(by_number).await.expect("the server replies");
        rooms.insert_one(doc! { "_id": 1, "number": 42 }).await.expect("the server replies");
        let [older, newer] = holders().await;
        let [of_older, of_newer] =
            [&older, &newer].map(|lock| lock.fenced(&rooms).unique_key(&["number"]));
        let exactly = |lock: &LockGuard| doc! { "number": 42, "fence": lock.token().as_i64() };

        let too_early = of_older.update_one(exactly(&older), set(1)).await;
        assert!(!too_early.expect("the holder is not stale"), "the fence is not there yet");
        let claimed = of_older.update_one(doc! { "number": 42 }, doc! {}).await;
        assert!(claimed.expect("the holder is the first"));
        assert!(of_older.update_one(exactly(&older), set(1)).await.expect("the fence matches"));
        let claimed = of_newer.update_one(doc! { "number": 42 }, doc! {}).await;
        assert!(claimed.expect("the holder is newer"));
        assert_stale(of_older.update_one(exactly(&older), set(1)).await, &older);

        // The number is already taken by a document with another `_id`.
        let taken = of_older.insert_one(&doc! { "_id": 2, "number": 42 }).await;
        let error = taken.expect_err("the room is not stored");
        assert!(error.to_string().contains("E11000"), "{error}");
    })
    .await;
}

#[tokio::test]
async fn write_that_no_fence_can_guard_is_refused() {
    in_database(async |database| {
        let items = database.collection::<Document>("items");
        items.insert_one(doc! { "_id": 7, "stock": 3 }).await.expect("the server replies");
        let [lock, _] = holders().await;
        let fenced = lock.fenced(&items);
        for (update, advice) in [
            (doc! { "stock": 2 }, "`$set`"),
            (doc! { "$set": { "stock": 2 }, "stock": { "of": 2 } }, "`$set`"),
            (doc! { "$set": { "stock": 2, "fence": 1 } }, "leave that field out"),
            (doc! { "$unset": { "fence": "" } }, "leave that field out"),
        ] {
            let updated = fenced.update_one(doc! { "_id": 7 }, update.clone()).await;
            let found = fenced.find_one_and_update(doc! { "_id": 7 }, update.clone()).await;
            for refused in [updated.err(), found.err()] {
                assert_unfenceable(refused, advice);
            }
        }
        assert_unfenceable(fenced.insert_one(&doc! { "stock": 2 }).await.err(), "`_id`");
        for path in ["seats.$.fence", "seats.$[].fence", "seats..fence", ""] {
            let seats = lock.fenced(&items).field(path);
            let which = || doc! { "_id": 7 };
            assert_unfenceable(seats.update_one(which(), set(1)).await.err(), "one field");
            assert_unfenceable(seats.find_one_and_update(which(), set(1)).await.err(), "one field");
            assert_unfenceable(seats.delete_one(which()).await.err(), "one field");
        }
        let inside = fenced.field("about.fence").insert_one(&doc! { "_id": 8 }).await;
        assert_unfenceable(inside.err(), "use a top-level field");
        let found = items.find_one(doc! {}).await.expect("the server replies");
        assert_eq!(found, Some(doc! { "_id": 7, "stock": 3 }), "nothing was written");
        assert_eq!(items.count_documents(doc! {}).await.expect("the server replies"), 1);
    })
    .await;
}

#[track_caller]
fn assert_unfenceable(refused: Option<FenceError>, advice: &str) {
    let Some(FenceError::Unfenceable { problem, .. }) = refused else { panic!("{refused:?}") };
    assert!(problem.contains(advice), "{problem}");
}

#[tokio::test]
async fn mongodb_is_queried_twice_only_if_no_document_is_found() {
    let uri = MongoServer::start().uri();
    let mut options = ClientOptions::parse(uri).await.expect("the URI is valid");
    let commands = Arc::new(AtomicUsize::new(0));
    let count = commands.clone();
    options.command_event_handler = Some(EventHandler::callback(move |event| {
        if let CommandEvent::Started(_) = event {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }));
    let client = Client::with_options(options).expect("the options are valid");
    let database = client.database(&format!("fenced_test_{}", ObjectId::new().to_hex()));
    let items = database.collection::<Item>("items");
    let [lock, _] = holders().await;
    let fenced = lock.fenced(&items);
    let sent = || commands.swap(0, Ordering::Relaxed);

    assert!(fenced.insert_one(&ITEM).await.expect("the document is new"));
    assert!(fenced.update_one(doc! { "_id": ITEM.id }, set(1)).await.expect("the document exists"));
    assert!(fenced.delete_one(doc! { "_id": ITEM.id }).await.expect("the document exists"));
    assert_eq!(sent(), 3);
    assert!(!fenced.delete_one(doc! { "_id": ITEM.id }).await.expect("the holder is not stale"));
    assert_eq!(sent(), 2);
    database.drop().await.expect("the server replies");
}

#[tokio::test]
async fn fence_alone_decides_when_lock_is_lost() {
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        let locks = LockManager::in_memory();
        let lock = locks.acquire("item", &LockOptions::new()).await.expect("the lock is free");
        locks.shutdown().await;
        assert!(lock.is_lost());
        assert!(lock.fenced(&items).insert_one(&ITEM).await.expect("no newer holder has written"));
        let [newer, _] = holders().await;
        let which = || doc! { "_id": ITEM.id };
        assert!(
            newer.fenced(&items).update_one(which(), doc! {}).await.expect("the holder is newer")
        );
        assert_stale(lock.fenced(&items).update_one(which(), set(1)).await, &lock);
    })
    .await;
}

#[derive(Debug)]
#[expect(dead_code, reason = "the fields are printed if a test fails")]
enum SaleError {
    Lock(cache_lock::LockError),
    Fence(FenceError),
}

impl From<cache_lock::LockError> for SaleError {
    fn from(error: cache_lock::LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<FenceError> for SaleError {
    fn from(error: FenceError) -> Self {
        Self::Fence(error)
    }
}

// As docs/fencing.md has it.
/// A retry sells a second unit, since this sale has no order ID.
#[cache_lock(prefix = "item", key = "{id}", bind = lock)]
async fn sell(items: &Collection<Item>, id: i32) -> Result<bool, SaleError> {
    let items = lock.fenced(items);

    // From here on, all older holders are rejected.
    let item = items.find_for_update(doc! { "_id": id }).await?;
    let Some(item) = item.filter(|item| item.stock > 0) else { return Ok(false) };

    // `FenceError::Stale` if a newer holder has written meanwhile.
    let sold = doc! { "$set": { "stock": item.stock - 1 } };
    Ok(items.update_one(doc! { "_id": id }, sold).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn body_under_attribute_writes_through_fence() {
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        items.insert_one(ITEM).await.expect("the server replies");
        let locks = LockManager::in_memory();
        let mut buyers = tokio::task::JoinSet::new();
        for _ in 0..5 {
            let (items, locks) = (items.clone(), locks.clone());
            buyers.spawn(async move { locks.scope(sell(&items, ITEM.id)).await });
        }
        let sold =
            buyers.join_all().await.into_iter().map(|sold| sold.expect("the server replies"));
        assert_eq!(sold.filter(|sold| *sold).count(), 3);
        assert_eq!(raw(&items).await.get_i32("stock").ok(), Some(0));
    })
    .await;
}

#[tokio::test]
async fn upsert_inserts_updates_and_rejects_a_stale_holder() {
    in_database(async |database| {
        let items = database.collection::<Document>("items");
        let [older, newer] = holders().await;
        let [late, current] =
            [&older, &newer].map(|lock| lock.fenced(&items).unique_key(&["name"]).upsert(true));
        // The second filter has no unique index, so a plain upsert would insert a second document.
        for which in [doc! { "_id": 7 }, doc! { "name": "pen" }] {
            assert!(late.update_one(which.clone(), set(1)).await.expect("the upsert inserts"));
            let updated = current
                .find_one_and_update(which.clone(), set(2))
                .await
                .expect("the holder is newer");
            assert_eq!(updated.expect("the document exists").get_i32("stock"), Ok(2));
            assert_stale(late.update_one(which.clone(), set(3)).await, &older);
            assert_stale(late.find_one_and_update(which.clone(), set(3)).await, &older);
            assert_eq!(items.count_documents(which).await.expect("the server replies"), 1);
        }
        let inserted = current
            .find_one_and_update(doc! { "_id": 8 }, set(5))
            .await
            .expect("the upsert inserts");
        assert_eq!(inserted, Some(doc! { "_id": 8, "fence": newer.token().as_i64(), "stock": 5 }));
        let error = current
            .update_one(doc! { "_id": 8, "stock": 0 }, doc! {})
            .await
            .expect_err("the `_id` is taken");
        assert!(error.to_string().contains("E11000"), "{error}");
    })
    .await;
}

/// The filter of docs/fencing.md.
#[tokio::test]
async fn filter_for_other_drivers_matches_a_document_without_a_fence() {
    let page = include_str!("../../../../docs/fencing.md");
    assert!(page.contains("{ _id: id, $or: [{ fence: { $lte: token } }, { fence: null }] }"));
    in_database(async |database| {
        let items = database.collection::<Item>("items");
        items.insert_one(ITEM).await.expect("the server replies");
        for (token, matches) in [(5, 1), (5, 1), (4, 0), (6, 1)] {
            let filter =
                doc! { "_id": ITEM.id, "$or": [{ "fence": { "$lte": token } }, { "fence": null }] };
            let updated = items.update_one(filter, doc! { "$set": { "fence": token } }).await;
            assert_eq!(updated.expect("the server replies").matched_count, matches);
        }
    })
    .await;
}

/// This package enables only the feature `mongodb`.
#[test]
fn object_id_is_a_key_part() {
    let id = ObjectId::from_bytes([1; 12]);
    assert_eq!(cache_lock::LockKey::new("item").part(id).as_str(), format!("item:{id}"));
}
