//! Redis, MongoDB and the processes of the shop.

use std::time::Duration;

use cache_lock::{LockGuard, LockManager};
use mongodb::{
    Client, Database,
    bson::{Document, doc, from_bson},
};
use test_support::{MongoServer, Proxy, RedisServer, Running, leave_out, wait_until};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{sleep, timeout},
};

pub(crate) const HANG: Duration = Duration::from_mins(1);

/// Each test has its own MongoDB, and a small machine cannot start them all at once.
static DEPLOYMENTS: Semaphore = Semaphore::const_new(3);

pub(crate) struct Servers {
    pub(crate) redis: RedisServer,
    pub(crate) members: Vec<MongoServer>,
    pub(crate) uri: String,
    pub(crate) db: Database,
    _permit: SemaphorePermit<'static>,
}

impl Servers {
    pub(crate) async fn start() -> Option<Self> {
        Self::with_members(1).await
    }

    pub(crate) async fn with_members(count: usize) -> Option<Self> {
        if !MongoServer::has_mongod() {
            leave_out("the shop needs mongod");
            return None;
        }

        let _permit = DEPLOYMENTS.acquire().await.expect("the semaphore is open");
        let members = Vec::from_iter((0..count).map(|_| MongoServer::with(&["--replSet", "test"])));
        let hosts = Vec::from_iter(members.iter().map(|one| format!("127.0.0.1:{}", one.port())));

        let listed = (0..).zip(&hosts).map(|(id, host)| doc! { "_id": id, "host": host });
        let config = doc! { "_id": "test", "members": Vec::from_iter(listed) };
        let first = Client::with_uri_str(direct(members[0].port())).await.expect("a valid URI");
        admin(&first, doc! { "replSetInitiate": config }).await;

        // The ping waits for the election.
        let uri = format!("mongodb://{}/?replicaSet=test", hosts.join(","));
        let client = Client::with_uri_str(&uri).await.expect("a valid URI");
        admin(&client, doc! { "ping": 1 }).await;

        let db = client.database("shop");
        Some(Self { redis: RedisServer::start(), members, uri, db, _permit })
    }

    pub(crate) async fn primary_port(&self) -> u16 {
        let hello = admin(self.db.client(), doc! { "hello": 1 }).await;
        let port = hello.get_str("me").ok().and_then(|host| host.rsplit(':').next()?.parse().ok());
        port.expect("the primary has a port")
    }

    pub(crate) async fn step_down(&self) {
        let step_down = doc! { "replSetStepDown": 60, "secondaryCatchUpPeriodSecs": 50 };
        admin(self.db.client(), step_down).await;
    }

    pub(crate) fn shop(&self) -> (Running, String) {
        start_shop(&self.redis.url(), &self.uri)
    }

    /// Starts a process that reaches both servers through proxies.
    pub(crate) async fn victim(&self) -> Victim {
        let redis = Proxy::start(self.redis.port());
        let mongo = Proxy::start(self.primary_port().await);

        let redis_url = self.redis.url_through(redis.port());
        let (shop, address) = start_shop(&redis_url, &direct(mongo.port()));
        Victim { shop, address, redis, mongo }
    }

    pub(crate) async fn change_item(&self, item: u32, update: Document) {
        let items = self.db.collection::<Document>("items");
        items.update_one(doc! { "_id": item }, update).upsert(true).await.expect("MongoDB runs");
    }

    pub(crate) async fn stock(&self, item: u32, stock: i64) {
        self.change_item(item, doc! { "$set": { "stock": stock } }).await;
    }

    /// Waits until an item has no outbox. Returns its stock, and the quantity of its orders.
    pub(crate) async fn books(&self, item: u32) -> (i64, i64) {
        let items = self.db.collection::<Document>("items");
        let is_settled = doc! { "_id": item, "outbox": null };
        let settled = async {
            loop {
                match items.find_one(is_settled.clone()).await.expect("MongoDB runs") {
                    Some(found) => return found,
                    None => sleep(Duration::from_millis(20)).await,
                }
            }
        };

        let found = timeout(HANG, settled).await.expect("the outbox is emptied");
        let stock = found.get("stock").and_then(|stock| from_bson(stock.clone()).ok());

        let orders = self.all("orders").await;
        let of_item = orders.iter().filter(|order| order.get_i64("item") == Ok(item.into()));
        let ordered = of_item.map(|order| order.get_i64("quantity").expect("a quantity")).sum();
        (stock.expect("a stock"), ordered)
    }

    /// Holds the lock of item 1, so that its orders wait.
    pub(crate) async fn hold_item(&self) -> LockGuard {
        let locks = LockManager::connect(&self.redis.url()).await.expect("the server runs");
        locks.lock("shop:item:1").await.expect("the lock is free")
    }

    /// Waits until the groups in Redis have this many orders. An empty group has room for 1,000.
    pub(crate) fn wait_for_posted_orders(&self, expected: usize) {
        let orders = |group: &str| {
            let room = self.redis.cli(&["HGET", group, "room"]);
            room.trim().parse().map_or(0, |room: usize| 1000 - room)
        };
        wait_until("the orders are posted", || {
            let groups = self.redis.cli(&["KEYS", "*.group:result"]);
            groups.lines().map(orders).sum::<usize>() == expected
        });
    }

    pub(crate) async fn all(&self, collection: &str) -> Vec<Document> {
        let mut cursor =
            self.db.collection(collection).find(doc! {}).await.expect("the server replies");
        let mut all = Vec::new();
        while cursor.advance().await.expect("the server replies") {
            all.push(cursor.deserialize_current().expect("a document"));
        }
        all
    }
}

pub(crate) fn stop(shop: Running) {
    shop.process.signal("TERM");
    assert_stops_cleanly(shop);
}

pub(crate) fn assert_stops_cleanly(shop: Running) {
    let output = shop.finish();
    assert!(output.code == Some(0) && !output.stderr.contains("panicked"), "{output:?}");
    assert!(output.stdout.contains("; 0 sales were interrupted"), "{output:?}");
}

pub(crate) struct Victim {
    pub(crate) shop: Running,
    pub(crate) address: String,
    pub(crate) redis: Proxy,
    pub(crate) mongo: Proxy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Killed,
    Frozen,
    LosesMongoDb,
    LosesRedis,
}

impl Victim {
    /// Injects the fault once the proxy holds a request to MongoDB.
    pub(crate) fn fail(&self, fault: Fault) {
        wait_until("the holder sends the request", || self.mongo.has_held());

        match fault {
            Fault::Killed => self.shop.process.signal("KILL"),
            Fault::Frozen => self.shop.process.signal("STOP"),
            Fault::LosesMongoDb => {}
            Fault::LosesRedis => {
                self.redis.set_both(test_support::Fault::Hold);
                self.mongo.pass();
            }
        }
    }

    /// The requests that were held arrive now, even those of a killed process.
    pub(crate) fn recover(&self) {
        self.shop.process.signal("CONT");
        self.redis.pass();
        self.mongo.pass();
    }
}

/// Starts a process, and returns it with its address.
pub(crate) fn start_shop(redis_url: &str, mongodb_uri: &str) -> (Running, String) {
    let redis = format!("REDIS_URL={redis_url}");
    let mongo = format!("MONGODB_URI={mongodb_uri}");
    let arguments = [&redis, &mongo, "LISTEN=127.0.0.1:0", env!("CARGO_BIN_EXE_shop")];

    let shop = Running::start("env", &arguments);
    let address = shop.wait_for_line("http://");
    (shop, address)
}

pub(crate) fn direct(port: u16) -> String {
    format!("mongodb://127.0.0.1:{port}/?directConnection=true")
}

pub(crate) async fn admin(client: &Client, command: Document) -> Document {
    client.database("admin").run_command(command).await.expect("the command succeeds")
}
