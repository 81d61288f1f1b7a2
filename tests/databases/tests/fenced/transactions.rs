//! G2 in MongoDB's transactions: a stale holder commits nothing.

use cache_lock::{FenceError, LockGuard};
use mongodb::{
    ClientSession, Collection,
    bson::{Document, doc},
    error::TRANSIENT_TRANSACTION_ERROR,
};

use crate::{
    common::{assert_stale, holders},
    replica_set::ReplicaSet,
};

/// A replica set of one member, with a collection whose schema rejects unknown fields.
struct Hotel {
    rooms: Collection<Document>,
    server: ReplicaSet,
}

impl Hotel {
    /// Returns `None` without `mongod`.
    async fn open() -> Option<Self> {
        let server = ReplicaSet::start().await?;
        // With the default of 5 ms, a transaction may fail on a busy machine.
        server
            .admin(doc! { "setParameter": 1, "maxTransactionLockRequestTimeoutMillis": 60_000 })
            .await;

        let long = doc! { "bsonType": "long" };
        let fields = doc! {
            "_id": {}, "number": {}, "beds": {}, "guests": {},
            "fence": &long, "about": { "properties": { "fence": &long } },
        };
        let schema =
            doc! { "$jsonSchema": { "properties": fields, "additionalProperties": false } };
        let database = server.client.database("hotel");
        database.create_collection("rooms").validator(schema).await.expect("the collection is new");
        Some(Self { rooms: database.collection("rooms"), server })
    }

    /// Empties the collection, and inserts this room if there is one.
    async fn reset(&self, room: Option<Document>) {
        self.rooms.delete_many(doc! {}).await.expect("the server replies");
        if let Some(room) = room {
            self.rooms.insert_one(room).await.expect("the document is valid");
        }
    }

    async fn room(&self) -> Option<Document> {
        self.rooms.find_one(doc! { "_id": 7 }).await.expect("the server replies")
    }

    async fn session(&self) -> ClientSession {
        self.rooms.client().start_session().await.expect("the server replies")
    }

    /// Starts a transaction and reads once, which fixes its snapshot.
    async fn transaction(&self) -> ClientSession {
        let mut session = self.session().await;
        session.start_transaction().await.expect("the server is a replica set");
        self.rooms.find_one(doc! {}).session(&mut session).await.expect("the server replies");
        session
    }

    /// Returns whether the write has found, inserted or deleted a room.
    async fn write(
        &self,
        lock: &LockGuard,
        session: &mut ClientSession,
        write: Write,
    ) -> Result<bool, FenceError> {
        let upsert = matches!(write, Write::FindOrInsert(..) | Write::Upsert(..));
        let rooms = lock.fenced(&self.rooms).unique_key(&["number"]).upsert(upsert);
        let mut rooms = rooms.session(session);
        match write {
            Write::Find(filter, update) | Write::FindOrInsert(filter, update) => {
                let found = rooms.find_one_and_update(filter, update).await?;
                let fence = found.as_ref().map(|room| room.get_i64("fence"));
                assert!(fence.is_none_or(|fence| fence == Ok(lock.token().as_i64())), "{found:?}");
                Ok(found.is_some())
            }
            Write::Update(filter, update) | Write::Upsert(filter, update) => {
                rooms.update_one(filter, update).await
            }
            Write::Insert(room) => rooms.insert_one(&room).await,
            Write::Delete(filter) => rooms.delete_one(filter).await,
        }
    }
}

#[derive(Clone, Debug)]
enum Write {
    Find(Document, Document),
    FindOrInsert(Document, Document),
    Update(Document, Document),
    Upsert(Document, Document),
    Insert(Document),
    Delete(Document),
}

fn by_id() -> Document {
    doc! { "_id": 7 }
}

fn beds(beds: i32) -> Document {
    doc! { "$set": { "beds": beds } }
}

/// Returns a room with two beds that this holder wrote last.
fn room(writer: Option<&LockGuard>) -> Document {
    let mut room = doc! { "_id": 7, "number": 42, "beds": 2 };
    room.extend(writer.map(|lock| ("fence".to_owned(), lock.token().as_i64().into())));
    room
}

/// Returns the writes that target the [`room`] but change none of its data, each with its expected
/// result.
fn no_op_writes() -> Vec<(Write, bool)> {
    let mut writes = Vec::new();
    for filter in [by_id(), doc! { "number": 42 }] {
        for update in [doc! {}, beds(2), doc! { "$setOnInsert": { "beds": 1 } }] {
            let kinds = [Write::Find, Write::FindOrInsert, Write::Update, Write::Upsert];
            writes.extend(kinds.map(|kind| (kind(filter.clone(), update.clone()), true)));
        }
    }
    for filter in [doc! { "_id": 7, "beds": 9 }, doc! { "number": 42, "fence": 1 }] {
        writes.push((Write::Find(filter.clone(), beds(1)), false));
        writes.push((Write::Update(filter.clone(), beds(1)), false));
        writes.push((Write::Delete(filter), false));
    }
    writes.push((Write::Insert(by_id()), false));
    writes
}

/// Returns the writes that change the [`room`].
fn changes() -> Vec<Write> {
    let updates = [Write::Find, Write::FindOrInsert, Write::Update, Write::Upsert];
    updates.map(|kind| kind(by_id(), beds(1))).into_iter().chain([Write::Delete(by_id())]).collect()
}

fn all_writes() -> impl Iterator<Item = Write> {
    no_op_writes().into_iter().map(|(write, _)| write).chain(changes())
}

/// Whether a write has failed with a conflict that the driver's `and_run` would retry.
fn is_conflict(written: &Result<bool, FenceError>) -> bool {
    let Err(FenceError::MongoDb(error)) = written else { return false };
    error.contains_label(TRANSIENT_TRANSACTION_ERROR) && error.to_string().contains("WriteConflict")
}

#[tokio::test]
async fn write_conflicts_with_newer_holder_that_has_committed() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    let mut passed = Vec::new();
    for write in all_writes() {
        for writer in [None, Some(&older)] {
            hotel.reset(Some(room(writer))).await;
            let mut late = hotel.transaction().await;
            let raised = newer.fenced(&hotel.rooms).update_one(by_id(), doc! {}).await;
            assert!(raised.expect("the holder is newer"));
            let written = hotel.write(&older, &mut late, write.clone()).await;
            late.abort_transaction().await.expect("the transaction has started");
            if !is_conflict(&written) {
                passed.push(format!("{write:?}, fenced before: {}: {written:?}", writer.is_some()));
                continue;
            }
            let mut retry = hotel.transaction().await;
            assert_stale(hotel.write(&older, &mut retry, write.clone()).await, &older);
            retry.commit_transaction().await.expect("the transaction is still open");
            assert_eq!(hotel.room().await, Some(room(Some(&newer))), "{write:?}");
        }
    }
    assert!(passed.is_empty(), "{passed:#?}");
}

/// Otherwise both holders could commit decisions that are based on the same state of the room.
#[tokio::test]
async fn write_keeps_newer_holder_out_until_its_transaction_ends() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    let mut passed = Vec::new();
    for write in all_writes() {
        for writer in [None, Some(&older)] {
            hotel.reset(Some(room(writer))).await;
            let (mut first, mut second) = (hotel.transaction().await, hotel.transaction().await);
            hotel.write(&older, &mut first, write.clone()).await.expect("the holder is the first");
            let written = hotel.write(&newer, &mut second, Write::Find(by_id(), doc! {})).await;
            if !is_conflict(&written) {
                passed.push(format!("{write:?}, fenced before: {}: {written:?}", writer.is_some()));
            }
            for mut session in [first, second] {
                session.abort_transaction().await.expect("the transaction has started");
            }
        }
    }
    assert!(passed.is_empty(), "{passed:#?}");
}

/// The snapshot contains no document, so MongoDB has nothing to detect a conflict on.
#[tokio::test]
async fn write_is_refused_if_newer_holder_has_inserted_since_the_snapshot() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    let mut passed = Vec::new();
    for write in all_writes() {
        hotel.reset(None).await;
        let mut late = hotel.transaction().await;
        assert!(
            newer.fenced(&hotel.rooms).insert_one(&room(None)).await.expect("the document is new")
        );
        let written = hotel.write(&older, &mut late, write.clone()).await;
        if !is_conflict(&written) && !written.as_ref().is_err_and(FenceError::is_stale) {
            passed.push(format!("{write:?}: {written:?}"));
        }
        late.abort_transaction().await.expect("the transaction has started");
    }
    assert!(passed.is_empty(), "{passed:#?}");
}

#[tokio::test]
async fn write_that_changes_no_data_commits_only_the_fence() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    for (write, result) in no_op_writes() {
        for writer in [None, Some(&older), Some(&newer)] {
            hotel.reset(Some(room(writer))).await;
            let mut session = hotel.transaction().await;
            let written = hotel.write(&newer, &mut session, write.clone()).await;
            assert_eq!(written.expect("the holder is the newest"), result, "{write:?}");
            session.commit_transaction().await.expect("nothing conflicts");
            assert_eq!(hotel.room().await, Some(room(Some(&newer))), "{write:?}");
        }
    }
}

/// The filter uses the fence and an array element, and no longer matches after the update.
#[tokio::test]
async fn update_under_own_fence_is_applied_once() {
    let Some(hotel) = Hotel::open().await else { return };
    let [lock, _] = holders().await;
    let token = lock.token().as_i64();
    let room = |beds, guest| doc! { "_id": 7, "beds": beds, "guests": ["Ann", guest], "about": { "fence": token } };
    hotel.reset(Some(room(2, "Bob"))).await;
    let mut session = hotel.transaction().await;
    let rooms = lock.fenced(&hotel.rooms).field("about.fence");
    let mut rooms = rooms.session(&mut session);

    let filter = doc! { "_id": 7, "guests": "Bob", "about.fence": token };
    let update = doc! { "$set": { "guests.$": "Eve" }, "$inc": { "beds": 1 } };
    let updated =
        rooms.find_one_and_update(filter, update).await.expect("the holder is the newest");
    assert_eq!(updated, Some(room(3, "Eve")));
    assert!(rooms.update_one(by_id(), doc! {}).await.expect("the holder is the newest"));
    session.commit_transaction().await.expect("nothing conflicts");
    assert_eq!(hotel.room().await, Some(room(3, "Eve")));
}

/// Each write is one atomic update that also sets the token, so a process may safely die after any
/// request.
#[tokio::test]
async fn session_without_transaction_writes_like_a_plain_collection() {
    let Some(hotel) = Hotel::open().await else { return };
    let [lock, _] = holders().await;
    let mut session = hotel.transaction().await;
    session.commit_transaction().await.expect("nothing conflicts");
    // The oplog records every state of the room, even one that lasted only until the next request.
    let oplog = hotel.rooms.client().database("local").collection::<Document>("oplog.rs");
    let writes = async || {
        oplog.count_documents(doc! { "ns": "hotel.rooms" }).await.expect("the server replies")
    };
    hotel.reset(Some(room(Some(&lock)))).await;
    let before = writes().await;
    for (write, result) in no_op_writes() {
        hotel.server.sent();
        let written = hotel.write(&lock, &mut session, write.clone()).await;
        assert_eq!(written.expect("the holder is the newest"), result, "{write:?}");
        let sent = hotel.server.sent();
        assert_eq!(sent.len(), if result { 1 } else { 2 }, "{write:?}: {sent:?}");
        assert!(sent.iter().all(|command| !command.contains_key("autocommit")), "{sent:?}");
    }
    assert_eq!(writes().await, before);

    let written = hotel.write(&lock, &mut session, Write::Update(by_id(), beds(1))).await;
    assert!(written.expect("the holder is the newest"));
    assert_eq!(writes().await, before + 1);
    session.start_transaction().await.expect("the session has no transaction");
}

/// Checks the table of request counts in the documentation of `FencedSession`.
#[tokio::test]
async fn usual_writes_take_one_request() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    let (absent, unmet) = (doc! { "_id": 8 }, doc! { "_id": 7, "beds": 9 });
    // The two counts are for the holder's first write to the room, and for a later write.
    for (write, requests) in [
        (Write::Update(by_id(), beds(1)), [1, 1]),
        (Write::Delete(by_id()), [1, 1]),
        (Write::Update(by_id(), doc! {}), [1, 3]),
        (Write::Find(by_id(), doc! {}), [1, 3]),
        (Write::Find(by_id(), beds(1)), [1, 3]),
        (Write::Insert(absent.clone()), [2, 2]),
        (Write::Insert(by_id()), [2, 3]),
        (Write::Update(unmet.clone(), beds(1)), [2, 3]),
        (Write::Delete(unmet.clone()), [2, 3]),
        (Write::Find(unmet, beds(1)), [3, 4]),
        (Write::Update(absent.clone(), beds(1)), [3, 3]),
        (Write::Upsert(absent.clone(), beds(1)), [4, 4]),
        (Write::Find(absent, beds(1)), [4, 4]),
    ] {
        for (writer, requests) in [&older, &newer].into_iter().zip(requests) {
            hotel.reset(Some(room(Some(writer)))).await;
            let mut session = hotel.transaction().await;
            hotel.server.sent();
            hotel
                .write(&newer, &mut session, write.clone())
                .await
                .expect("the holder is the newest");
            assert_eq!(hotel.server.sent().len(), requests, "{write:?}");
            session.abort_transaction().await.expect("the transaction has started");
        }
    }
}

#[tokio::test]
async fn writes_belong_to_their_transaction() {
    let Some(hotel) = Hotel::open().await else { return };
    let [lock, _] = holders().await;
    hotel.reset(Some(room(None))).await;
    let (mut session, rooms) = (hotel.session().await, lock.fenced(&hotel.rooms).upsert(true));
    for commits in [false, true] {
        session.start_transaction().await.expect("the server is a replica set");
        // A fenced write that ran outside the transaction would block on this one.
        hotel
            .rooms
            .update_one(by_id(), beds(30))
            .session(&mut session)
            .await
            .expect("the server replies");
        let mut writer = rooms.session(&mut session);
        let seen =
            writer.find_one_and_update(by_id(), doc! {}).await.expect("the holder is the newest");
        assert_eq!(seen.expect("the document exists").get_i32("beds"), Ok(30));
        assert!(writer.update_one(by_id(), beds(29)).await.expect("the holder is the newest"));
        assert!(!writer.insert_one(&by_id()).await.expect("a duplicate aborts nothing"));
        assert!(writer.insert_one(&doc! { "_id": 8 }).await.expect("the document is new"));
        assert!(writer.update_one(doc! { "_id": 9 }, beds(1)).await.expect("the upsert inserts"));
        assert!(writer.delete_one(doc! { "_id": 8 }).await.expect("the document exists"));
        let ended = if commits {
            session.commit_transaction().await
        } else {
            session.abort_transaction().await
        };
        ended.expect("the server replies");
        let beds = hotel.room().await.expect("the document exists").get_i32("beds");
        let count = hotel.rooms.count_documents(doc! {}).await.expect("the server replies");
        assert_eq!((beds, count), if commits { (Ok(29), 2) } else { (Ok(2), 1) });
    }
}

/// The newer holder's write is not committed, so only a read inside the transaction can see it.
#[tokio::test]
async fn write_is_stale_after_newer_holder_in_the_same_transaction() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    hotel.reset(Some(room(Some(&older)))).await;
    let mut session = hotel.transaction().await;
    let raised = hotel.write(&newer, &mut session, Write::Find(by_id(), doc! {})).await;
    assert!(raised.expect("the holder is newer"));
    for write in all_writes() {
        assert_stale(hotel.write(&older, &mut session, write).await, &older);
    }
    session.commit_transaction().await.expect("the transaction is still open");
    assert_eq!(hotel.room().await, Some(room(Some(&newer))));
}

#[tokio::test]
async fn second_insert_with_a_null_id_is_the_drivers_error() {
    let Some(hotel) = Hotel::open().await else { return };
    let [lock, _] = holders().await;
    let rooms = lock.fenced(&hotel.rooms);
    let room = |number| doc! { "_id": None::<i32>, "number": number };
    assert!(rooms.insert_one(&room(1)).await.expect("the first is new"));

    let plain = rooms.insert_one(&room(2)).await;
    let in_transaction = rooms.session(&mut hotel.transaction().await).insert_one(&room(3)).await;

    for inserted in [plain, in_transaction] {
        let error = inserted.expect_err("the room is not stored");
        assert!(error.to_string().contains("E11000"), "{error}");
    }
}

#[tokio::test]
async fn odd_paths_and_ids_leave_the_document_unchanged() {
    let Some(hotel) = Hotel::open().await else { return };
    let [older, newer] = holders().await;
    let fenced = doc! { "fence": newer.token().as_i64() };

    for (path, room, is_stale) in [
        ("beds.01.fence", doc! { "_id": 7, "number": 1, "beds": [{}, &fenced] }, true),
        ("beds.fence", doc! { "_id": { "$ref": "rooms", "$id": 7 }, "beds": &fenced }, true),
        ("beds.1.fence", doc! { "_id": 7 }, false),
        ("beds.1.fence", doc! { "_id": 7, "beds": [{}, null] }, false),
        ("beds.fence", doc! { "_id": 7, "beds": null }, false),
    ] {
        hotel.reset(Some(room.clone())).await;
        let rooms = older.fenced(&hotel.rooms).field(path);
        let filter = doc! { "_id": room.get("_id"), "number": 1 };

        let mut session = hotel.transaction().await;
        let written = rooms.session(&mut session).update_one(filter, doc! {}).await;
        if is_stale {
            assert_stale(written, &older);
        } else {
            assert!(!written.expect(path));
        }

        session.commit_transaction().await.expect("nothing conflicts");
        assert_eq!(hotel.rooms.find_one(doc! {}).await.expect("the server replies"), Some(room));
    }
}
