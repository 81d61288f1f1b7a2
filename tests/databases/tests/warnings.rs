//! The warnings that are logged once in a process. Their tests have a process of their own.

#[path = "fenced/log.rs"]
mod log;

use cache_lock::{FenceError, LockManager};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::{MongoServer, leave_out};

#[tokio::test]
async fn w_1_warns_once_where_an_election_can_undo_it() -> Result<(), FenceError> {
    let log = log::Log::record();
    let Some(replica_set) = MongoServer::replica_set() else {
        leave_out("transactions need mongod");
        return Ok(());
    };
    let standalone = MongoServer::private();
    let lock = LockManager::in_memory().lock("item").await.expect("the lock is free");

    // A transaction commits with a majority, whatever the URI says.
    let db = Client::with_uri_str(format!("{}/?w=1", replica_set.uri())).await?.database("shop");
    let items = db.collection::<Document>("items");
    let transaction = lock.transaction::<_, FenceError>(&db, async |session| {
        Ok(lock.fenced(&items).session(session).find_for_update(doc! { "_id": 7 }).await?)
    });
    transaction.await?;

    for (server, option, warnings) in [
        (&standalone, "w=1", 0),
        (&replica_set, "appName=default", 0),
        (&replica_set, "w=majority", 0),
        (&replica_set, "w=1", 1),
        (&replica_set, "w=1", 1),
    ] {
        let client = Client::with_uri_str(format!("{}/?{option}", server.uri())).await?;
        let items = client.database("shop").collection::<Document>("items");

        lock.fenced(&items).find_for_update(doc! { "_id": 7 }).await?;
        assert_eq!(log.count(&["WARN", "`w=majority`", "shop.items"]), warnings, "{option}");
    }
    Ok(())
}
