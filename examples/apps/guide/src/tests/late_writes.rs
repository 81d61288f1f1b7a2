//! Each write of each version of the sale is dropped, applied without a reply, or applied late.

use cache_lock::LockManager;
use mongodb::bson::{Document, doc};
use mongodb::{Client, Database};
use test_support::{MongoServer, Trial, fail_each_write, leave_out};

use super::combined;
use crate::{Error, sale};

/// The state after two buyers have competed for the last unit of an item.
#[derive(Debug, PartialEq)]
struct Books {
    stock: i32,
    orders: Vec<String>,
    /// The orders whose buyers were told that they are placed.
    confirmed: Vec<String>,
}

async fn compete<F>(trial: Trial, buy: fn(Database, i32, String) -> F) -> Books
where
    F: Future<Output = Result<bool, Error>>,
{
    let client = Client::with_uri_str(trial.uri()).await.expect("the URI is valid");
    let db = client.database("sale");
    let items = db.collection::<Document>("items");
    let item = i32::try_from(trial.number()).expect("it is small");
    items.insert_one(doc! { "_id": item, "stock": 1 }).await.expect("MongoDB runs");

    let locks = LockManager::in_memory();
    let order = |id: &String| locks.scope(buy(db.clone(), item, id.clone()));
    let ids = ["ann", "bob"].map(|buyer| format!("{item}/{buyer}"));

    let end_lease = async { locks.force_release(format!("stock:{item}")).await };
    let first = trial.disturb_transaction(order(&ids[0]), end_lease).await;
    let rival = order(&ids[1]).await.expect("MongoDB runs");
    let retry = order(&ids[0]).await.expect("MongoDB runs");
    trial.deliver().await;

    let found = items.find_one(doc! { "_id": item }).await.expect("MongoDB runs");
    let stock = found.expect("the item exists").get_i32("stock").expect("it is a number");
    let mut books = Books { stock, orders: Vec::new(), confirmed: Vec::new() };

    for (id, is_confirmed) in ids.into_iter().zip([first.unwrap_or(false) || retry, rival]) {
        let stored = db.collection::<Document>("orders").find_one(doc! { "_id": &id }).await;
        if stored.expect("MongoDB runs").is_some() {
            books.orders.push(id.clone());
        }
        if is_confirmed {
            books.confirmed.push(id);
        }
    }

    books
}

fn assert_sold_once(books: &Books) {
    assert_eq!((books.stock, books.orders.len()), (0, 1), "{books:?}");
    assert_eq!(books.confirmed, books.orders);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_version_oversells() {
    let Some(mongo) = MongoServer::replica_set() else {
        return leave_out("transactions need mongod");
    };

    let fenced = async |trial| assert_sold_once(&compete(trial, sale::buy).await);
    let combined = async |trial| assert_sold_once(&compete(trial, combined::buy).await);

    fail_each_write(&mongo, 8, fenced).await;
    fail_each_write(&mongo, 8, combined).await;
}
