//! The smallest service in axum whose handler is a critical section; README.md explains it.

use std::{collections::HashMap, env, io, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::{StatusCode, header::RETRY_AFTER},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use cache_lock::{FinishBodiesLayer, LockError, LockManager, cache_lock};
use tokio::{net::TcpListener, signal, sync::Mutex};

/// The state that all handlers share.
#[derive(Clone)]
struct App {
    locks: LockManager,
    rooms: Arc<Mutex<HashMap<u64, String>>>,
}

/// Only one reservation of a room runs at a time, across all processes.
#[cache_lock(
    prefix = "room", key = "{room}", timeout = "500ms", expire = "10s",
    max_hold = "15s", with = app.locks
)]
async fn reserve(
    State(app): State<App>,
    Path((room, student)): Path<(u64, String)>,
) -> Result<String, Refusal> {
    // As with a database, the check and the write are separate steps.
    let occupant = app.rooms.lock().await.get(&room).cloned();

    match occupant {
        // A client repeats its request if the response was lost.
        Some(occupant) if occupant == student => {}
        Some(_) => return Err(Refusal::Taken),
        None => {
            tokio::time::sleep(Duration::from_millis(20)).await;
            app.rooms.lock().await.insert(room, student.clone());
        }
    }

    Ok(format!("{student} has room {room}\n"))
}

async fn health(State(app): State<App>) -> Result<&'static str, Refusal> {
    app.locks.ping().await?;
    Ok("ok\n")
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the room is taken")]
    Taken,
    #[error(transparent)]
    Lock(#[from] LockError),
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Self::Lock(error) = self else {
            return (StatusCode::CONFLICT, "the room is taken\n").into_response();
        };

        // The error names servers, so the client must not see it.
        eprintln!("{error}");

        match StatusCode::from_u16(error.http_status()) {
            Ok(status @ StatusCode::SERVICE_UNAVAILABLE) => {
                (status, [(RETRY_AFTER, "1")], "nothing is reserved; try again\n").into_response()
            }
            Ok(status @ StatusCode::BAD_REQUEST) => status.into_response(),
            _ => {
                let text = "you may have the room; repeat the request to be sure\n";
                (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
            }
        }
    }
}

fn router(locks: LockManager) -> Router {
    Router::new()
        .route("/rooms/{room}/{student}", post(reserve))
        .route("/healthz", get(health))
        .layer(FinishBodiesLayer)
        .with_state(App { locks, rooms: Arc::default() })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = match env::var("REDIS_URL") {
        // The service starts even if Redis is down, and connects at the first request.
        Ok(url) => LockManager::builder().connect_lazy(&url)?,
        Err(_) => {
            eprintln!(
                "REDIS_URL is not set, so the locks are in memory and exclude no other process"
            );
            LockManager::in_memory()
        }
    };

    let stop = stop_signal()?;
    let listener = TcpListener::bind("127.0.0.1:3000").await?;
    println!("http://{}", listener.local_addr()?);
    axum::serve(listener, router(locks.clone())).with_graceful_shutdown(stop).await?;

    // axum does not wait for a reservation whose client has disconnected.
    locks.drain(Duration::from_secs(20)).await;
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
mod tests {
    use axum::{body::Body, http::Request};
    use cache_lock::{LockKey, LockOptions};
    use tower::ServiceExt;

    use super::*;

    async fn post(router: &Router, path: &str) -> Response {
        let request = Request::post(path).body(Body::empty()).expect("a path");
        router.clone().oneshot(request).await.expect("a router never fails")
    }

    #[tokio::test]
    async fn only_one_of_two_requests_gets_the_room() {
        let router = router(LockManager::in_memory());

        let (ann, bob) =
            tokio::join!(post(&router, "/rooms/42/ann"), post(&router, "/rooms/42/bob"));

        assert_eq!(ann.status(), StatusCode::OK);
        assert_eq!(bob.status(), StatusCode::CONFLICT);
        assert_eq!(post(&router, "/rooms/42/ann").await.status(), StatusCode::OK, "a repeat");
    }

    #[tokio::test]
    async fn a_busy_room_invites_a_retry() {
        let locks = LockManager::in_memory();
        let router = router(locks.clone());
        let room = LockKey::new("room").part(42);
        let _held = locks.acquire(room, &LockOptions::new()).await.expect("it is free");

        let response = post(&router, "/rooms/42/ann").await;
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(response.headers().contains_key(RETRY_AFTER));
        assert_eq!(post(&router, "/rooms/43/ann").await.status(), StatusCode::OK);
    }
}

#[cfg(test)]
mod page;
