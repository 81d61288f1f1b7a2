//! A sale over HTTP that survives disconnects and deploys; README.md explains it.

mod http;
mod sale;

use std::{env, error::Error, time::Duration};

use cache_lock::LockManager;
use mongodb::{Client, bson::doc};
use tokio::signal::unix::{SignalKind, signal};
use tokio::{net::TcpListener, sync::oneshot, time::timeout};

/// Longer than a sale's `timeout` plus its `max_hold`.
const GRACE: Duration = Duration::from_secs(30);
/// The time for each other step of the shutdown, which a slow client or server must not hold up.
const STEP: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let redis = env::var("REDIS_URL").map_err(|_| "set REDIS_URL, e.g. redis://localhost")?;
    let mongo = env::var("MONGODB_URI").map_err(|_| "set MONGODB_URI to a replica set")?;
    let address = env::var("LISTEN").unwrap_or_else(|_| "127.0.0.1:3000".to_owned());
    let locks = LockManager::connect(&redis).await?;
    locks.install()?;
    // The driver's own error may quote the password.
    let client =
        Client::with_uri_str(mongo).await.map_err(|_| "cannot parse or resolve MONGODB_URI")?;
    let db = client.database("shop");
    let hello = db.run_command(doc! { "isMaster": 1 }).await?;
    if !hello.contains_key("setName") && !hello.contains_key("msg") {
        return Err("transactions need a replica set; start mongod with --replSet".into());
    }
    sale::prepare(&db).await?;

    let mut terminate = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind(&address).await;
    let listener = listener.map_err(|error| format!("LISTEN={address}: {error}"))?;
    println!("listening on http://{}", listener.local_addr()?);
    let (stop, stopped) = oneshot::channel::<()>();
    let server = axum::serve(listener, http::router(db));
    let server = server.with_graceful_shutdown(async { stopped.await.unwrap_or_default() });
    let mut server = tokio::spawn(server.into_future());
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }

    drop(stop);
    // `drain` refuses new calls, so let the requests that were already accepted make theirs first.
    let has_stopped = timeout(STEP, &mut server).await.is_ok();
    // Other processes rely on the groups that this one leads, even if it has no clients left.
    let interrupted = locks.drain(GRACE).await;
    if !has_stopped {
        let _ = timeout(STEP, server).await;
    }
    let _ = timeout(STEP, client.shutdown()).await;
    println!("stopped; {interrupted} sales were interrupted");
    Ok(())
}
