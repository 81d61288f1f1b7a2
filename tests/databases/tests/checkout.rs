//! The README's `buy` sells exactly its stock, whatever happens to its callers and its writes.

mod common;

use std::{collections::BTreeSet, future::poll_fn, pin::pin, task::Poll, time::Duration};

use cache_lock::LockManager;
use mongodb::{Client, Database, bson::doc};
use serde::Deserialize;
use test_support::{MongoServer, RedisServer, Running, Trial, fail_each_write, wait_until};
use tokio::{task::JoinSet, time};

use self::common::start;

macro_rules! program {
    ($name:ident, $file:literal) => {
        #[allow(dead_code, unused_imports, reason = "only `buy` is called")]
        mod $name {
            include!(concat!(env!("OUT_DIR"), $file));

            pub(super) async fn call(
                db: mongodb::Database,
                id: &str,
                buyer: u32,
            ) -> Result<bool, Error> {
                buy(&Shop { items: db.collection("items") }, id, buyer).await
            }
        }
    };
}

program!(example, "/checkout.rs");
program!(control, "/checkout_control.rs");

const PROGRAM: &str = env!("CARGO_BIN_EXE_checkout-sale");

#[derive(Deserialize)]
struct Item {
    stock: i32,
    orders: Vec<Order>,
}

#[derive(Deserialize)]
struct Order {
    buyer: u32,
}

impl Item {
    async fn read(db: &Database, id: &str) -> Self {
        let found = db.collection("items").find_one(doc! { "_id": id }).await;
        found.expect("the server replies").expect("the item exists")
    }

    /// Checks that the stock is sold out, one unit to each buyer, and returns those buyers.
    #[track_caller]
    fn audit(&self, stock: usize) -> BTreeSet<u32> {
        let buyers: BTreeSet<_> = self.orders.iter().map(|order| order.buyer).collect();
        assert_eq!((self.stock, self.orders.len(), buyers.len()), (0, stock, stock));

        buyers
    }
}

async fn stocked(uri: &str, id: &str, stock: i32) -> Database {
    let db = Client::with_uri_str(uri).await.expect("the URI is valid").database("checkout");
    let item = doc! { "_id": id, "stock": stock, "orders": [] };
    db.collection("items").insert_one(item).await.expect("the item is new");

    db
}

/// Drops the call at its wait with this number.
async fn disconnect_at<T>(wait: u32, call: impl Future<Output = T>) -> Option<T> {
    let mut call = pin!(call);
    let mut waits = 0;

    poll_fn(|context| {
        waits += 1;
        match call.as_mut().poll(context) {
            Poll::Pending if waits == wait => Poll::Ready(None),
            polled => polled.map(Some),
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_callers_that_retry_get_one_unit_each() {
    let (redis, mongo) = (RedisServer::start(), MongoServer::private());
    let db = stocked(mongo.uri(), "phone", 30).await;
    let connect = || LockManager::builder().connect_lazy(&redis.url()).expect("a valid URL");
    let processes = [connect(), connect()];

    let mut buyers = JoinSet::new();
    for (buyer, locks) in (0..50).zip(processes.into_iter().cycle()) {
        let db = db.clone();

        // Each retry gets one step further, so a buyer disconnects at every step.
        buyers.spawn(async move {
            let mut wait = 1;
            loop {
                let call = locks.scope(example::call(db.clone(), "phone", buyer));
                if let Some(bought) = disconnect_at(wait, call).await {
                    return bought.expect("the servers reply").then_some(buyer);
                }
                wait += 1;
            }
        });
    }

    let confirmed: BTreeSet<_> = buyers.join_all().await.into_iter().flatten().collect();
    assert_eq!(Item::read(&db, "phone").await.audit(30), confirmed);
}

#[tokio::test]
async fn without_lock_and_fence_it_oversells() {
    let mongo = MongoServer::private();

    // On one connection, all reads are queued before the first write.
    let uri = format!("mongodb://127.0.0.1:{}/?maxPoolSize=1", mongo.port());
    let db = stocked(&uri, "phone", 30).await;

    let buyers: JoinSet<_> =
        (0..50).map(|buyer| control::call(db.clone(), "phone", buyer)).collect();
    buyers.join_all().await;

    assert!(Item::read(&db, "phone").await.stock < 0);
}

/// Blocks the updates of the client `killed` after its tenth sale. Its first creates the stock.
async fn block_eleventh_sale(db: &Database) {
    let command = doc! {
        "configureFailPoint": "failCommand",
        "mode": { "skip": 11 },
        "data": {
            "appName": "killed",
            "failCommands": ["update"],
            "blockConnection": true,
            "blockTimeMS": 600_000,
        },
    };

    db.client().database("admin").run_command(command).await.expect("test commands are enabled");
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_goes_on_after_its_holder_is_killed() {
    let redis = RedisServer::start();
    let mongo = MongoServer::with(&["--setParameter", "enableTestCommands=1"]);
    let db = stocked(mongo.uri(), "phone", 30).await;

    block_eleventh_sale(&db).await;
    let url = format!("REDIS_URL={}", redis.url());
    let uri = format!("MONGODB_URI=mongodb://127.0.0.1:{}/?appName=killed", mongo.port());
    let killed = Running::start("env", &[&url, &uri, PROGRAM]);

    let ten_sales = async {
        while Item::read(&db, "phone").await.stock > 20 {
            time::sleep(Duration::from_millis(10)).await;
        }
    };
    time::timeout(Duration::from_secs(60), ten_sales).await.expect("the program sells");

    wait_until("it holds the lock", || redis.cli(&["EXISTS", "checkout:stock:phone"]) == "1");
    killed.process.signal("KILL");
    assert_eq!(killed.finish().code, None);

    for copy in [(); 2].map(|()| start(PROGRAM, &redis, &mongo)) {
        let output = copy.finish();
        assert_eq!(output.stdout, "sold 30, left 0\n", "{output:?}");
    }
    Item::read(&db, "phone").await.audit(30);
}

/// Two buyers compete for the last unit of an item.
async fn compete(trial: Trial) {
    let id = trial.number().to_string();
    let db = stocked(&trial.uri(), &id, 1).await;
    let locks = LockManager::in_memory();
    let buy = |buyer| locks.scope(example::call(db.clone(), &id, buyer));

    let first = trial.disturb(buy(1)).await;
    let rival_has_it = buy(2).await.expect("the server replies");
    let buyer_has_it = buy(1).await.expect("the server replies");
    trial.deliver().await;

    let buyers = Item::read(&db, &id).await.audit(1);
    assert_eq!((buyer_has_it, rival_has_it), (buyers.contains(&1), buyers.contains(&2)));
    assert!(first.is_err() || buyer_has_it);
}

#[tokio::test(flavor = "multi_thread")]
async fn late_writes_do_not_oversell() {
    fail_each_write(&MongoServer::private(), 8, compete).await;
}
