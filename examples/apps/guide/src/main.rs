//! The web service of `docs/guide/web-service.md`.

mod sale;

use std::{env, io, time::Duration};

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::StatusCode, routing::put};
use cache_lock::{FenceError, FinishBodiesLayer, LockError, LockManager};
use mongodb::bson::{Document, doc};
use mongodb::{Client, Database};
use tokio::{net::TcpListener, signal};

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Database(#[from] mongodb::error::Error),
    #[error(transparent)]
    Fence(#[from] FenceError),
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        // The text may name servers, so it goes to the log and not to the client.
        eprintln!("a request has failed: {self}");

        let status = if let Self::Lock(error) = self { error.http_status() } else { 500 };
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let is_retryable = status == StatusCode::SERVICE_UNAVAILABLE;
        (status, is_retryable.then_some([("retry-after", "1")]), ()).into_response()
    }
}

async fn order(
    State(db): State<Database>,
    Path((item, id)): Path<(i32, String)>,
) -> Result<StatusCode, Error> {
    let is_placed = sale::buy(db, item, format!("{item}/{id}")).await?;
    Ok(if is_placed { StatusCode::OK } else { StatusCode::CONFLICT })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();

    let locks = LockManager::builder().namespace("locks").connect(&env::var("REDIS_URL")?).await?;
    locks.install()?;

    let db = Client::with_uri_str(env::var("MONGODB_URI")?).await?.database("sale");
    let items = db.collection::<Document>("items");
    let stock = doc! { "stock": 100 };
    items.update_one(doc! { "_id": 1 }, doc! { "$setOnInsert": stock }).upsert(true).await?;

    let routes = Router::new()
        .route("/items/{item}/orders/{id}", put(order))
        .layer(FinishBodiesLayer)
        .with_state(db);
    let listener = TcpListener::bind(env::var("LISTEN")?).await?;
    let stop = stop_signal()?;
    axum::serve(listener, routes).with_graceful_shutdown(stop).await?;

    // The purchases of clients that have disconnected may still be running.
    locks.drain(Duration::from_secs(25)).await;
    Ok(())
}

/// Listens from now on, so that an early signal does not kill the process.
fn stop_signal() -> io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_shutdown()?;

    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = signal::ctrl_c() => {}
        }
    })
}

#[cfg(test)]
mod tests;
