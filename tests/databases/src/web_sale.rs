//! A web service whose purchase makes two plain writes. Only the lock and the layer keep its books.
//!
//! `LAYER=off` leaves the layer out.

use std::{env, time::Duration};

use axum::{Router, extract::State, http::StatusCode, routing::post};
use cache_lock::{FinishBodiesLayer, LockManager, cache_lock};
use mongodb::{
    Client, Database,
    bson::{Document, doc},
};
use tokio::{net::TcpListener, time::sleep};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[cache_lock(prefix = "stock", key = "7", timeout = "60s")]
async fn buy(db: &Database) -> Result<(), Error> {
    let items = db.collection::<Document>("items");
    let item = items.find_one(doc! { "_id": 7 }).await?.ok_or("the item is missing")?;
    items
        .update_one(doc! { "_id": 7 }, doc! { "$set": { "stock": item.get_i32("stock")? - 1 } })
        .await?;

    sleep(Duration::from_millis(40)).await;
    db.collection("orders").insert_one(doc! {}).await?;
    Ok(())
}

async fn order(State(db): State<Database>) -> StatusCode {
    if buy(&db).await.is_ok() { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    LockManager::connect(&env::var("REDIS_URL")?).await?.install()?;
    let db = Client::with_uri_str(env::var("MONGODB_URI")?).await?.database("shop");

    let mut routes = Router::new().route("/", post(order)).with_state(db);
    if env::var("LAYER").as_deref() != Ok("off") {
        routes = routes.layer(FinishBodiesLayer);
    }

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on {}", listener.local_addr()?);
    Ok(axum::serve(listener, routes).await?)
}
