//! Each write of the group sale is dropped, applied without a reply, or applied late.

#[expect(dead_code, reason = "`group_sale.rs` tests the example's `main`")]
mod example {
    include!(concat!(env!("OUT_DIR"), "/group_sale.rs"));

    /// Returns whether the buyer has a unit.
    pub(super) async fn buy(db: Database, item: u32, buyer: u32) -> Result<bool, Error> {
        let sales = sell(db, item, vec![buyer]).await?;
        Ok(matches!(sales[..], [Sale::Bought | Sale::AlreadyBought]))
    }
}

use cache_lock::LockManager;
use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::{MongoServer, Trial, fail_each_write, leave_out};

/// Two buyers compete for the last unit of an item.
async fn check(trial: Trial) {
    let client = Client::with_uri_str(trial.uri()).await.expect("the URI is valid");
    let db = client.database("group_sale");
    let items = db.collection::<Document>("items");
    let orders = db.collection::<Document>("orders");
    let item = trial.number();
    items.insert_one(doc! { "_id": item, "stock": 1 }).await.expect("the item is new");

    let locks = LockManager::in_memory();
    let buy = |buyer| locks.scope(example::buy(db.clone(), item, buyer));

    let end_lease = async { locks.force_release(format!("stock:{item}")).await };
    let first = trial.disturb_transaction(buy(1), end_lease).await;
    let rival_has_it = buy(2).await.expect("the server replies");
    let buyer_has_it = buy(1).await.expect("the server replies");
    trial.deliver().await;

    assert_ne!(buyer_has_it, rival_has_it);
    assert!(first.is_err() || buyer_has_it);

    let found = items.find_one(doc! { "_id": item }).await.expect("the server replies");
    let ordered = orders.count_documents(doc! { "item": item }).await.expect("the server replies");
    assert_eq!(found.expect("the item exists").get_i32("stock").ok(), Some(0));
    assert_eq!(ordered, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_writes_do_not_oversell() {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("transactions need mongod");
    };

    fail_each_write(&mongo, 8, check).await;
}
