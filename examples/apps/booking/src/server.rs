//! The accept loop and graceful shutdown.

mod places;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, oneshot};
use tokio_io_timeout::TimeoutStream;
use tower::ServiceExt;

pub use self::places::raise_file_limit;
use self::places::{Place, Places};
use crate::app::{AppState, Peer, Reserved, router};
use crate::metrics::Connection;

/// The maximum size of a request's head, in bytes.
const LARGEST_HEAD: usize = 16 * 1024;

/// How long a reserve connection has to send its request's head, and how long it may live in total.
const RESERVE_HEAD: Duration = Duration::from_secs(2);
const RESERVE_LIFE: Duration = Duration::from_secs(10);

/// The limits of a server.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum number of concurrent connections.
    pub connections: u32,
    /// The timeout for a request's head, and for an idle connection.
    pub head: Duration,
    /// How long a write to a client may be blocked.
    pub write: Duration,
    /// How long running requests have to finish at shutdown.
    pub drain: Duration,
}

/// Serves until `end` completes, then finishes the running requests and releases all locks.
///
/// # Errors
/// Those of the listener, before the first connection.
pub async fn serve(
    listener: TcpListener,
    state: AppState,
    limits: Limits,
    end: impl Future<Output = ()>,
) -> io::Result<()> {
    let app = router(state.clone());
    let places = Places::new(limits.connections);
    let graceful = GracefulShutdown::new();
    let mut end = pin!(end);
    let mut prune_timer = tokio::time::interval(Duration::from_mins(1));
    loop {
        tokio::select! {
            // Poll `end` before the first connection, so that its signal handler is installed.
            // Otherwise a SIGTERM could kill the process in the middle of a request.
            biased;
            () = &mut end => break,
            _ = prune_timer.tick() => {
                state.limits.prune();
                // Without upkeep, samples would accumulate while the metrics are not scraped.
                state.metrics.run_upkeep();
            }
            (stream, place) = accept(&listener, &places) => {
                spawn(stream, place, app.clone(), limits, &graceful);
            }
        }
    }
    drop(listener);
    tracing::info!(
        "shutting down: accepting no new connections, and finishing the requests in flight"
    );
    state.ended.cancel();
    let started = std::time::Instant::now();
    if tokio::time::timeout(limits.drain, graceful.shutdown()).await.is_err() {
        tracing::warn!("some requests did not finish within {:?}", limits.drain);
    }
    // A booking whose client has disconnected may still be writing.
    state.locks.drain(limits.drain.saturating_sub(started.elapsed())).await;
    tracing::info!("ended");
    Ok(())
}

/// The next connection, once there is a place for it.
async fn accept(listener: &TcpListener, places: &Places) -> (TcpStream, Place) {
    loop {
        let reserve = places.ready().await;
        match listener.accept().await {
            Ok((stream, _)) => return (stream, places.take(reserve)),
            // The client has disconnected, or the process is out of file descriptors. Neither is
            // fatal, but the second would recur at once, so pause.
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Serves a connection on a task of its own.
fn spawn(
    stream: TcpStream,
    place: Place,
    app: Router,
    limits: Limits,
    graceful: &GracefulShutdown,
) {
    // An error means that the client has disconnected.
    let Ok(peer) = stream.peer_addr() else { return };
    let peer = Peer(peer.ip());
    // Send small responses without delay.
    let _ = stream.set_nodelay(true);
    // Without a write timeout, a client that never reads would keep its place forever.
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(limits.write));
    let Place { reserved, permit } = place;
    let in_reserve = reserved.is_some();
    let request_received = Arc::new(Notify::new());
    let on_request = request_received.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(peer);
        if in_reserve {
            on_request.notify_one();
            request.extensions_mut().insert(Reserved);
        }
        app.clone().oneshot(request)
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(if in_reserve { limits.head.min(RESERVE_HEAD) } else { limits.head })
        .keep_alive(!in_reserve)
        .max_buf_size(LARGEST_HEAD)
        .serve_connection(TokioIo::new(Box::pin(stream)), service);
    let connection = graceful.watch(connection);
    tokio::spawn(async move {
        let counted = Connection::open();
        // An error of a connection concerns its client alone.
        match reserved {
            None => drop(connection.await),
            Some(eviction) => {
                let connection = unless_evicted(eviction, &request_received, connection);
                let _ = tokio::time::timeout(RESERVE_LIFE, connection).await;
            }
        }
        drop(counted);
        drop(permit);
    });
}

/// Serves a connection, unless it is evicted before it has sent a request.
async fn unless_evicted(
    eviction: oneshot::Receiver<()>,
    request_received: &Notify,
    connection: impl Future<Output = hyper::Result<()>>,
) {
    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        _ = &mut connection => return,
        () = request_received.notified() => {}
        _ = eviction => return,
    }
    let _ = connection.await;
}
