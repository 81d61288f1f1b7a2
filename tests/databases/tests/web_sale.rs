//! A sale on axum in four processes, whose clients leave.

use std::time::Duration;

use cache_lock::{LockManager, LockOptions};
use mongodb::{
    Client,
    bson::{Document, doc},
};
use test_support::{LONG_LEASE, MongoServer, RedisServer, Running};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};

type Error = Box<dyn std::error::Error + Send + Sync>;

const STOCK: i32 = 1000;

/// Returns whether the purchase was confirmed before the client's deadline.
async fn request(address: &str, deadline: Duration) -> Result<bool, Error> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"POST / HTTP/1.1\r\nhost: shop\r\ncontent-length: 0\r\n\r\n").await?;

    let mut status = [0; 12];
    let has_response = timeout(deadline, stream.read_exact(&mut status)).await.is_ok();
    Ok(has_response && &status == b"HTTP/1.1 200")
}

/// Returns the units that were taken from the stock, the orders, and the confirmed purchases.
async fn sale(layer: &str, requests_per_client: usize) -> Result<(u64, u64, u64), Error> {
    let redis = RedisServer::start();
    let mongo = MongoServer::private();
    let db = Client::with_uri_str(mongo.uri()).await?.database("shop");
    let items = db.collection::<Document>("items");
    items.insert_one(doc! { "_id": 7, "stock": STOCK }).await?;

    let variables = [
        format!("REDIS_URL={}", redis.url()),
        format!("MONGODB_URI={}", mongo.uri()),
        format!("LAYER={layer}"),
    ];
    let arguments = [&variables[0], &variables[1], &variables[2], env!("CARGO_BIN_EXE_web-sale")];
    let processes = [(); 4].map(|()| Running::start("env", &arguments));

    let mut clients = JoinSet::new();
    for process in &processes {
        let address = process.wait_for_line("listening on ");
        clients.spawn(async move {
            let mut confirmed = u64::from(request(&address, LONG_LEASE).await?);

            // A body takes longer than these clients wait, so each of them leaves.
            for _ in 0..requests_per_client {
                let deadline = Duration::from_millis(fastrand::u64(10..40));
                confirmed += u64::from(request(&address, deadline).await?);
            }
            Ok::<_, Error>(confirmed)
        });
    }
    let confirmed = clients.join_all().await.into_iter().sum::<Result<_, _>>()?;

    // No body runs under this lock.
    let locks = LockManager::connect(&redis.url()).await?;
    let _guard = locks.acquire("stock:7", &LockOptions::new().timeout(LONG_LEASE)).await?;

    let stock = items.find_one(doc! {}).await?.ok_or("the item is missing")?.get_i32("stock")?;
    let orders = db.collection::<Document>("orders").count_documents(doc! {}).await?;
    Ok(((STOCK - stock).try_into()?, orders, confirmed))
}

#[tokio::test]
async fn layer_loses_no_update_and_splits_no_purchase() -> Result<(), Error> {
    let (taken, orders, confirmed) = sale("on", 100).await?;

    assert_eq!(taken, orders);
    assert!(orders >= confirmed + 10, "only {orders} orders, so few clients have left a body");
    Ok(())
}

#[tokio::test]
async fn without_the_layer_purchases_are_split() -> Result<(), Error> {
    let (taken, orders, _) = sale("off", 300).await?;

    assert!(taken > orders, "{taken} units and {orders} orders");
    Ok(())
}
