//! Fenced writes to a collection whose shard key is not `_id`.

use cache_lock::{FenceError, LockGuard};
use mongodb::{
    Client, Database,
    bson::{Document, doc},
};

use crate::{
    cancelled,
    common::{assert_stale, holders},
    deployments::{Deployment, admin},
    methods::Method,
};

/// Puts the shops below 100 on the second shard.
async fn sharded_by_shop(uri: &str) -> Result<Database, FenceError> {
    let client = Client::with_uri_str(uri).await?;

    for command in [
        doc! { "shardCollection": "shop.stock", "key": { "shop": 1 } },
        doc! { "split": "shop.stock", "middle": { "shop": 100 } },
        doc! { "moveChunk": "shop.stock", "find": { "shop": 0 }, "to": "b" },
    ] {
        client.database("admin").run_command(command).await?;
    }
    Ok(client.database("shop"))
}

async fn error_names_the_method_before_mongodb_8(db: &Database) -> Result<(), FenceError> {
    let stock = db.collection::<Document>("stock");
    let [lock, _] = holders().await;
    stock.insert_one(doc! { "_id": "unnamed", "shop": 1 }).await?;

    let in_stock = doc! { "_id": "unnamed", "shop": 1, "left": { "$gt": 0 } };
    let sold = Method::Update.commit(&lock, db, lock.fenced(&stock), &in_stock).await;

    let build = db.run_command(doc! { "buildInfo": 1 }).await?;
    if build.get_str("version").expect("a string").starts_with("7.0") {
        let error = sold.expect_err("our request lacks the shard key");
        assert!(error.to_string().contains(".shard_key("), "{error}");
    } else {
        assert!(!sold?);
    }
    Ok(())
}

async fn check(db: &Database, method: Method, is_transaction: bool) -> Result<(), FenceError> {
    let stock = db.collection::<Document>("stock");
    let [older, newer] = holders().await;
    let write = async |lock: &LockGuard, method: Method, filter: &Document| {
        let fenced = lock.fenced(&stock).shard_key(&["shop"]);
        if is_transaction {
            method.commit(lock, db, fenced, filter).await
        } else {
            method.send(fenced, filter).await
        }
    };

    let id = format!("{method:?}, transaction: {is_transaction}");
    let which = doc! { "_id": &id, "shop": 1 };
    assert_eq!(write(&newer, method, &which).await?, method.inserts(), "{id}");

    write(&newer, Method::Upsert, &which).await?;
    assert_stale(write(&older, method, &which).await, &older);

    if !method.inserts() {
        let in_stock = doc! { "$and": [{ "shop": { "$eq": 1 } }, { "_id": &id, "left": 1 }] };
        assert!(!write(&newer, method, &in_stock).await?, "{id}");
        assert_stale(write(&older, method, &in_stock).await, &older);
    }

    assert_eq!(write(&newer, method, &which).await?, method != Method::Insert, "{id}");
    let fence = stock.find_one(which).await?.and_then(|item| item.get_i64("fence").ok());
    assert_eq!(fence, (method != Method::Delete).then(|| newer.token().as_i64()), "{id}");
    Ok(())
}

/// Under the holder's own fence, such an update takes a second request.
async fn update_may_change_the_shard_key(db: &Database) -> Result<(), FenceError> {
    let stock = db.collection::<Document>("stock");
    let [lock, _] = holders().await;
    let stock = lock.fenced(&stock).shard_key(&["shop"]);
    let which = doc! { "_id": "moved", "shop": 1 };
    assert!(stock.insert_one(&which).await?);

    let moved = lock.transaction::<_, FenceError>(db, async |session| {
        let change = doc! { "$set": { "shop": 2 } };
        Ok(stock.session(session).find_one_and_update(which.clone(), change).await?)
    });

    let expected = doc! { "_id": "moved", "shop": 2, "fence": lock.token().as_i64() };
    assert_eq!(moved.await?, Some(expected));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_finds_its_document_on_two_shards() -> Result<(), FenceError> {
    let Some(deployment) = Deployment::two_shards().await else { return Ok(()) };
    let db = sharded_by_shop(&deployment.uri).await?;

    cancelled::blocked_write_is_ended(deployment.uri.clone()).await;
    error_names_the_method_before_mongodb_8(&db).await?;

    let refuse_requests = doc! {
        "configureFailPoint": "failCommand",
        "mode": "alwaysOn",
        "data": {
            "failCommands": ["find", "findAndModify", "update", "insert", "delete"],
            "namespace": "shop.stock",
            "failInternalCommands": true,
            "errorCode": 8,
        },
    };
    admin(&deployment.members[0], refuse_requests).await;
    let everywhere = db.collection::<Document>("stock").find_one(doc! { "_id": 0 }).await;
    everywhere.expect_err("a request without the shard key also reaches the first shard");

    for method in Method::ALL {
        for is_transaction in [false, true] {
            check(&db, method, is_transaction).await?;
        }
    }
    update_may_change_the_shard_key(&db).await
}
