//! The group sale sells its stock exactly once, one item per buyer, in few transactions.
//!
//! Waiting for a program blocks the test's thread, so the MongoDB driver needs other threads.

mod common;

use cache_lock::LockManager;
use mongodb::{
    Client, Database,
    bson::{Bson, Document, doc},
};
use test_support::{MongoServer, RedisServer, Running, leave_out, wait_until};

use self::common::start;

const PROGRAM: &str = env!("CARGO_BIN_EXE_group-sale");

fn servers() -> Option<(RedisServer, MongoServer)> {
    let Some(mongo) = MongoServer::replica_set() else {
        leave_out("transactions need mongod");
        return None;
    };
    Some((RedisServer::start(), mongo))
}

/// Returns how many clicks were sold, repeated and refused, and the number of transactions.
fn counts(copy: Running) -> [u32; 4] {
    let output = copy.finish();
    assert_eq!(output.code, Some(0), "{}", output.stderr);
    let counts = output.stdout.split([' ', ',', '\n']).filter_map(|word| word.parse().ok());
    counts.collect::<Vec<_>>().try_into().expect("four numbers")
}

async fn database(mongo: &MongoServer) -> Database {
    Client::with_uri_str(mongo.uri()).await.expect("the URI is valid").database("group_sale")
}

async fn stock_and_orders(db: &Database) -> (i32, u64) {
    let item = db.collection::<Document>("items").find_one(doc! {}).await;
    let stock = item.expect("the server replies").expect("the item exists").get_i32("stock");
    let orders = db.collection::<Document>("orders").count_documents(doc! {}).await;
    (stock.expect("a number"), orders.expect("the server replies"))
}

#[tokio::test(flavor = "multi_thread")]
async fn two_copies_with_the_same_buyers_sell_the_stock_once() {
    let Some((redis, mongo)) = servers() else { return };
    // Hold the lock until both copies wait for it, so that their sales overlap.
    let locks = LockManager::connect(&redis.url()).await.expect("the server is reachable");
    let gate = locks.lock("stock:7").await.expect("the lock is free");
    let copies = [(); 2].map(|()| start(PROGRAM, &redis, &mongo));
    wait_until("both copies wait", || redis.cli(&["ZCARD", "stock:{stock:7}:waiting"]) == "2");
    gate.release().await.expect("no failure");

    let [first, second] = copies.map(counts);
    let [sold, repeated, refused, transactions] = [0, 1, 2, 3].map(|at| first[at] + second[at]);
    // Each buyer has clicked four times.
    assert_eq!([sold, repeated, refused], [300, 3 * 300, 4 * 200]);
    assert!((2..1000).contains(&transactions), "{transactions} transactions for 2,000 clicks");
    assert_eq!(stock_and_orders(&database(&mongo).await).await, (0, 300));
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_holder_sells_nothing() {
    let Some((redis, mongo)) = servers() else { return };
    let db = database(&mongo).await;
    let written_by_newer_holder = doc! { "_id": 7, "stock": 300, "fence": i64::MAX };
    db.collection("items").insert_one(written_by_newer_holder).await.expect("the item is new");

    let output = start(PROGRAM, &redis, &mongo).finish();
    assert_eq!(output.code, Some(1), "{output:?}");
    // A lone call gets the body's own error, and for a larger group the log has its text.
    let texts = ["Stale", "a newer holder has written"];
    assert!(texts.iter().any(|text| output.stderr.contains(text)), "{output:?}");
    assert_eq!(stock_and_orders(&db).await, (300, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn stock_of_each_example_may_be_an_int64_or_a_double() {
    let Some((redis, mongo)) = servers() else { return };
    let client = Client::with_uri_str(mongo.uri()).await.expect("the URI is valid");
    let examples = [
        (PROGRAM, "group_sale", Bson::from(7)),
        (env!("CARGO_BIN_EXE_checkout-sale"), "checkout", Bson::from("phone")),
        (env!("CARGO_BIN_EXE_hot-checkout-sale"), "hot_checkout", Bson::from("phone")),
        (env!("CARGO_BIN_EXE_flash-sale-locked"), "flash_sale", Bson::from("phone")),
    ];

    for (program, name, id) in examples {
        for stock in [Bson::Int64(20), Bson::Double(20.0)] {
            let db = client.database(name);
            db.drop().await.expect("the server replies");
            let item = doc! { "_id": &id, "stock": &stock };
            db.collection("items").insert_one(item).await.expect("the item is new");

            let output = start(program, &redis, &mongo).finish();
            assert!(output.stdout.starts_with("sold 20,"), "{name}, {stock:?}: {output:?}");
        }
    }
}

/// The set has no secondary, so any read that follows the URI fails.
#[test]
fn each_example_reads_from_the_primary() {
    let Some((redis, mongo)) = servers() else { return };
    let url = format!("REDIS_URL={}", redis.url());
    let uri = format!("MONGODB_URI={}/?readPreference=secondary", mongo.uri());

    for (program, sold) in [
        (PROGRAM, "sold 300,"),
        (env!("CARGO_BIN_EXE_checkout-sale"), "sold 30,"),
        (env!("CARGO_BIN_EXE_hot-checkout-sale"), "sold 30,"),
        (env!("CARGO_BIN_EXE_flash-sale-locked"), "sold 30,"),
    ] {
        let output = Running::start("env", &[&url, &uri, program]).finish();
        assert!(output.stdout.starts_with(sold), "{program}: {output:?}");
    }
}
