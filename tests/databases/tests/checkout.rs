//! The README's `buy` and that of `hot_checkout.rs` sell exactly their stock, whatever happens to
//! their callers and their writes.

mod common;

use std::{collections::BTreeSet, future::poll_fn, pin::pin, task::Poll, time::Duration};

use cache_lock::LockManager;
use mongodb::{Client, Database, bson::doc};
use serde::Deserialize;
use test_support::{
    MongoServer, RedisServer, Running, Trial, eventually, fail_each_write, wait_until,
};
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

program!(plain, "/checkout.rs");
program!(control, "/checkout_control.rs");

#[expect(dead_code, reason = "`main` runs as a program")]
mod hot {
    include!(concat!(env!("OUT_DIR"), "/hot_checkout.rs"));

    pub(super) async fn call(db: mongodb::Database, id: &str, buyer: u32) -> Result<bool, Error> {
        Ok(buy(Shop { items: db.collection("items") }, id.to_owned(), vec![buyer]).await?[0])
    }

    pub(super) async fn call_with_retries(
        db: mongodb::Database,
        buyer: u32,
    ) -> Result<bool, Error> {
        click(Shop { items: db.collection("items") }, buyer).await
    }
}

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Copy)]
enum Example {
    Plain,
    Hot,
}

impl Example {
    async fn call(self, db: Database, id: &str, buyer: u32) -> Result<bool, Error> {
        match self {
            Self::Plain => plain::call(db, id, buyer).await,
            Self::Hot => hot::call(db, id, buyer).await,
        }
    }
}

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
    stocked_in("checkout", uri, id, stock).await
}

async fn stocked_in(database: &str, uri: &str, id: &str, stock: i32) -> Database {
    let db = Client::with_uri_str(uri).await.expect("the URI is valid").database(database);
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
    drop_callers(Example::Plain).await;
    drop_callers(Example::Hot).await;
}

async fn drop_callers(example: Example) {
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
                let call = locks.scope(example.call(db.clone(), "phone", buyer));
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

/// Blocks the updates of the client `killed` after this many sales. Its first creates the stock.
async fn block_sales_after(sales: i32, db: &Database) {
    let command = doc! {
        "configureFailPoint": "failCommand",
        "mode": { "skip": sales + 1 },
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
    kill_holder(env!("CARGO_BIN_EXE_checkout-sale"), "checkout", 10).await;
}

/// Its first group may already sell the whole stock.
#[tokio::test(flavor = "multi_thread")]
async fn hot_sale_goes_on_after_its_leader_is_killed() {
    kill_holder(env!("CARGO_BIN_EXE_hot-checkout-sale"), "hot_checkout", 0).await;
}

/// `name` is that of the program's database and namespace.
async fn kill_holder(program: &str, name: &str, sales: i32) {
    let redis = RedisServer::start();
    let mongo = MongoServer::with(&["--setParameter", "enableTestCommands=1"]);
    let db = stocked_in(name, mongo.uri(), "phone", 30).await;

    block_sales_after(sales, &db).await;
    let url = format!("REDIS_URL={}", redis.url());
    let uri = format!("MONGODB_URI=mongodb://127.0.0.1:{}/?appName=killed", mongo.port());
    let killed = Running::start("env", &[&url, &uri, program]);

    let first_sales = async {
        while Item::read(&db, "phone").await.stock > 30 - sales {
            time::sleep(Duration::from_millis(10)).await;
        }
    };
    time::timeout(Duration::from_mins(1), first_sales).await.expect("the program sells");

    let key = format!("{name}:stock:phone");
    wait_until("it holds the lock", || redis.cli(&["EXISTS", &key]) == "1");
    killed.process.signal("KILL");
    assert_eq!(killed.finish().code, None);

    // The rest of the lease would use up half of the buyers' timeout.
    assert_ne!(redis.cli(&["PTTL", &key]), "-1", "the lock would never expire");
    redis.cli(&["PEXPIRE", &key, "1000"]);

    for copy in [(); 2].map(|()| start(program, &redis, &mongo)) {
        let output = copy.finish();
        assert_eq!(output.stdout, "sold 30, left 0\n", "{output:?}");
    }
    Item::read(&db, "phone").await.audit(30);
}

/// Two buyers compete for the last unit of an item.
async fn compete(example: Example, trial: Trial) {
    let id = trial.number().to_string();
    let db = stocked(&trial.uri(), &id, 1).await;
    let locks = LockManager::in_memory();
    let buy = |buyer| locks.scope(example.call(db.clone(), &id, buyer));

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
    let mongo = MongoServer::private();

    for example in [Example::Plain, Example::Hot] {
        fail_each_write(&mongo, 8, |trial| compete(example, trial)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn buyers_beyond_max_waiters_retry() {
    let redis = RedisServer::start();
    let mongo = MongoServer::private();
    let db = stocked(mongo.uri(), "phone", 1010).await;
    let locks = LockManager::builder().connect_lazy(&redis.url()).expect("a valid URL");
    let gate = locks.lock("stock:phone").await.expect("it is free");

    let mut buyers = JoinSet::new();
    for buyer in 0..1010 {
        let locks = locks.clone();
        let call = hot::call_with_retries(db.clone(), buyer);
        buyers.spawn(async move { locks.scope(call).await });
    }

    eventually("some are refused", || locks.stats().contended >= 10).await;
    drop(gate);

    for has_unit in buyers.join_all().await {
        assert!(has_unit.expect("a retry succeeds"));
    }
    Item::read(&db, "phone").await.audit(1010);
}

#[tokio::test]
async fn lone_buyer_learns_of_an_order_whose_write_has_failed() {
    let mongo = MongoServer::with(&["--setParameter", "enableTestCommands=1"]);
    let db = stocked(mongo.uri(), "phone", 1).await;

    // The server applies the sale, and then reports an error.
    let error = doc! { "code": 64, "errmsg": "waiting for replication timed out" };
    let command = doc! {
        "configureFailPoint": "failCommand",
        "mode": { "times": 1 },
        "data": { "failCommands": ["update"], "writeConcernError": error },
    };
    db.client().database("admin").run_command(command).await.expect("test commands are enabled");

    let locks = LockManager::in_memory();
    let has_unit = locks.scope(hot::call_with_retries(db.clone(), 7)).await;

    assert!(has_unit.expect("the retry finds the order"));
    assert_eq!(locks.stats().acquired, 2);
    Item::read(&db, "phone").await.audit(1);
}

#[tokio::test]
async fn lone_buyer_does_not_retry_a_damaged_fence() {
    let mongo = MongoServer::private();
    let db = stocked(mongo.uri(), "phone", 1).await;
    let damage = doc! { "$set": { "fence": "7" } };
    db.collection::<Item>("items").update_one(doc! {}, damage).await.expect("the server replies");

    let locks = LockManager::in_memory();
    let error = locks.scope(hot::call_with_retries(db, 7)).await.expect_err("it cannot be fenced");

    assert!(error.to_string().contains("instead of a number"), "{error}");
    assert_eq!(locks.stats().acquired, 1);
}
