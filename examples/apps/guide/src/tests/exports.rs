//! The streamed export of `docs/web-recipes.md`.

use std::{io, time::Duration};

use axum::{Router, body::Body, extract::State, routing::get};
use cache_lock::{LockManager, LockOptions};
use futures_util::StreamExt as _;

use crate::Error;

/// `max_hold` frees the permit of a client that stops reading. It must cover your longest export.
const EXPORT: LockOptions = LockOptions::new().max_hold(Duration::from_mins(10));

async fn export(State(locks): State<LockManager>) -> Result<Body, Error> {
    let permit = locks.acquire_permit("export", 3, &EXPORT).await?;

    // The stream owns the permit, and releases it when the response ends or the client leaves.
    let lines = order_lines().map(move |line| match permit.is_lost() {
        false => Ok(line),
        true => Err(io::Error::other("the export has lost its permit")),
    });
    Ok(Body::from_stream(lines))
}

pub(crate) fn routes<S>(locks: LockManager) -> Router<S> {
    Router::new().route("/export", get(export)).with_state(locks)
}

fn order_lines() -> impl futures_util::Stream<Item = String> {
    futures_util::stream::iter(1..=3).map(|order| format!("{order}\n"))
}

mod checks {
    use axum::body::to_bytes;
    use cache_lock::{MemoryStore, testing::use_tokio_clock};
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Twelve clients call two processes, and none reads its response yet.
    async fn burst(processes: &[LockManager; 2]) -> Vec<Body> {
        let exports = (0..12).map(|client| export(State(processes[client % 2].clone())));
        join_all(exports).await.into_iter().flatten().collect()
    }

    #[tokio::test(start_paused = true)]
    async fn three_exports_stream_at_once() {
        let _clock = use_tokio_clock();
        let store = MemoryStore::new();
        let manager = |()| LockManager::builder().in_memory(store.clone()).expect("it is valid");
        let processes = [(); 2].map(manager);
        let service = Router::<u8>::new().merge(routes(processes[0].clone()));
        assert!(service.has_routes());

        let [read, left, stalled] = burst(&processes).await.try_into().expect("there are three");
        assert_eq!(to_bytes(read, 100).await.expect("it is whole"), "1\n2\n3\n");
        drop(left);
        assert_eq!(burst(&processes).await.len(), 2);

        sleep(Duration::from_mins(10)).await;
        assert_eq!(burst(&processes).await.len(), 3);
        assert!(to_bytes(stalled, 100).await.is_err());
    }
}
