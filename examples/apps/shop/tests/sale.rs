//! The shop as it is deployed: real processes, over HTTP.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    time::Duration,
};

use cache_lock::LockManager;
use mongodb::{
    Client, Database,
    bson::{Document, doc},
};
use serde_json::json;
use test_support::{Data, MongoServer, RedisServer, Running, leave_out, wait_until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};

struct Servers {
    redis: RedisServer,
    mongo: MongoServer,
    db: Database,
}

impl Servers {
    async fn start() -> Option<Self> {
        let Some(mongo) = MongoServer::replica_set() else {
            leave_out("transactions need mongod");
            return None;
        };
        let client = Client::with_uri_str(mongo.uri()).await.expect("the URI is valid");
        // Otherwise the server would end an abandoned transaction before the test looks for it.
        let limit = doc! { "setParameter": 1, "transactionLifetimeLimitSeconds": 3600 };
        client.database("admin").run_command(limit).await.expect("the server replies");
        Some(Self { redis: RedisServer::start(), mongo, db: client.database("shop") })
    }

    /// Starts a process, and returns it with its address.
    fn shop(&self) -> (Running, String) {
        let (redis, mongo) = (
            format!("REDIS_URL={}", self.redis.url()),
            format!("MONGODB_URI={}", self.mongo.uri()),
        );
        let shop = Running::start(
            "env",
            &[&redis, &mongo, "LISTEN=127.0.0.1:0", env!("CARGO_BIN_EXE_shop")],
        );
        let address = shop.wait_for_line("http://");
        (shop, address)
    }

    async fn stock(&self, item: i32, stock: i64) {
        let item = doc! { "_id": item, "stock": stock };
        self.db.collection("items").insert_one(item).await.expect("the item is new");
    }

    async fn all(&self, collection: &str) -> Vec<Document> {
        let mut cursor =
            self.db.collection(collection).find(doc! {}).await.expect("the server replies");
        let mut all = Vec::new();
        while cursor.advance().await.expect("the server replies") {
            all.push(cursor.deserialize_current().expect("a document"));
        }
        all
    }
}

fn stop(shop: Running) {
    shop.process.signal("TERM");
    let output = shop.finish();
    assert!(output.code == Some(0) && !output.stderr.contains("panicked"), "{output:?}");
    assert!(output.stdout.contains("; 0 sales were interrupted"), "{output:?}");
}

fn order(id: &str, buyer: &str, quantity: i64) -> String {
    json!({ "id": id, "buyer": buyer, "quantity": quantity }).to_string()
}

async fn send(address: &str, item: u32, body: &str) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    let head = format!(
        "POST /items/{item}/orders HTTP/1.1\r\nhost: shop\r\ncontent-type: application/json"
    );
    let request = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.ok()?;
    Some(stream)
}

/// Returns `None` if the connection has failed.
async fn status(stream: Option<TcpStream>) -> Option<u16> {
    let mut start = [0; "HTTP/1.1 200".len()];
    stream?.read_exact(&mut start).await.ok()?;
    String::from_utf8_lossy(&start[9..]).parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_gets_its_status() {
    let Some(servers) = Servers::start().await else { return };
    servers.stock(2, 6).await;
    let (shop, address) = servers.shop();
    for (item, body, expected) in [
        (2, order("a", "ann", 4), 201),
        (2, order("a", "ann", 4), 200),
        (2, order("a", "bob", 1), 409),
        (2, order("b", "ann", 2), 409),
        (2, order("c", "bob", 3), 409),
        (2, order("c", "bob", 2), 201),
        (1, order("a", "ann", 5), 201),
        (3, order("d", "ann", 1), 404),
        (1, order("", "bob", 1), 422),
        (1, order("e", "bob", 0), 422),
        (1, order("e", "bob", -1), 422),
        (1, order("e", &"b".repeat(2000), 1), 413),
        (1, "{".to_owned(), 400),
    ] {
        assert_eq!(
            status(send(&address, item, &body).await).await,
            Some(expected),
            "{item}: {body}"
        );
    }
    assert_eq!(servers.all("orders").await.len(), 3);
    stop(shop);
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_beyond_the_bound_and_those_that_wait_at_sigterm_get_503() {
    let Some(servers) = Servers::start().await else { return };
    let (shop, address) = servers.shop();
    let locks = LockManager::connect(&servers.redis.url()).await.expect("the server runs");
    let _held = locks.lock("shop:item:1").await.expect("the lock is free");
    let mut requests = JoinSet::new();
    for number in 0..501 {
        requests.spawn(status(send(&address, 1, &order(&number.to_string(), "ann", 1)).await));
    }
    assert_eq!(requests.join_next().await.and_then(Result::ok), Some(Some(503)));
    shop.process.signal("TERM");
    assert_eq!(requests.join_all().await, [Some(503); 500]);
    assert_eq!(
        shop.finish().stderr.matches("an order failed").count(),
        500,
        "only these have waited for the lock"
    );
    assert_eq!(servers.all("orders").await, []);
}

#[derive(Default)]
struct Clients {
    addresses: Mutex<[String; 2]>,
    disconnects: AtomicU32,
    has_ended: AtomicBool,
}

impl Clients {
    async fn send(&self, body: &str) -> Option<TcpStream> {
        let address = self.addresses.lock().expect("no panic")[fastrand::usize(..2)].clone();
        send(&address, 1, body).await
    }

    /// Places orders, each after some requests that disconnect. Returns the quantities of the confirmed orders.
    async fn buy(self: Arc<Self>, client: u32) -> Vec<(String, i64)> {
        let mut confirmed = Vec::new();
        for number in (0..).take_while(|_| !self.has_ended.load(SeqCst)) {
            // Each buyer's three orders may exceed the limit.
            let (id, quantity) = (format!("{client}-{number}"), fastrand::i64(1..=3));
            let body = order(&id, &format!("{client}-{}", number / 3), quantity);
            for _ in 0..fastrand::u8(..6) {
                let stream = self.send(&body).await;
                let response =
                    timeout(Duration::from_micros(fastrand::u64(..20_000)), status(stream)).await;
                self.disconnects.fetch_add(response.is_err().into(), SeqCst);
            }
            loop {
                match status(self.send(&body).await).await {
                    Some(200 | 201) => break confirmed.push((format!("1/{id}"), quantity)),
                    Some(409) => break,
                    Some(500 | 503) | None => sleep(Duration::from_millis(10)).await,
                    other => panic!("{other:?}"),
                }
            }
        }
        confirmed
    }

    fn wait_for_disconnects(&self, further: u32) {
        let enough = self.disconnects.load(SeqCst) + further;
        wait_until("the clients make progress", || self.disconnects.load(SeqCst) >= enough);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sale_survives_disconnects_a_rolling_restart_and_a_restart_of_redis() {
    const STOCK: i64 = 100_000;
    let Some(servers) = Servers::start().await else { return };
    servers.stock(1, STOCK).await;
    let clients = Arc::new(Clients::default());
    let start = |place: usize| {
        let (shop, address) = servers.shop();
        clients.addresses.lock().expect("no panic")[place] = address;
        (place, shop)
    };
    let old = [0, 1].map(start);
    // With few clients, many groups lose all of their callers.
    let buying: JoinSet<_> = (0..4).map(|client| Arc::clone(&clients).buy(client)).collect();
    let new = old.map(|(place, shop)| {
        clients.wait_for_disconnects(250);
        stop(shop);
        start(place).1
    });
    clients.wait_for_disconnects(250);
    servers.redis.restart(Data::Lose);
    clients.wait_for_disconnects(250);
    clients.has_ended.store(true, SeqCst);
    let confirmed =
        timeout(Duration::from_secs(60), buying.join_all()).await.expect("the item is not blocked");
    new.into_iter().for_each(stop);

    let (mut stored, mut bought) = (HashMap::new(), HashMap::<_, i64>::new());
    for order in servers.all("orders").await {
        let text = |field| order.get_str(field).expect("a string").to_owned();
        let quantity = order.get_i64("quantity").expect("a number");
        stored.insert(text("_id"), quantity);
        *bought.entry(text("buyer")).or_default() += quantity;
    }
    assert_eq!(stored, confirmed.into_iter().flatten().collect());
    assert_eq!(bought.values().max(), Some(&5));
    assert_eq!(
        servers.all("items").await[0].get_i64("stock"),
        Ok(STOCK - stored.values().sum::<i64>())
    );
    let status =
        servers.db.run_command(doc! { "serverStatus": 1 }).await.expect("the server replies");
    assert_eq!(
        status.get_document("transactions").and_then(|all| all.get_i64("currentOpen")),
        Ok(0)
    );
}
