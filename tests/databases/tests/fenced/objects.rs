//! G2 in an object store: a stale holder replaces nothing, with the function that `docs/fencing.md`
//! links to.

use std::{error::Error, sync::Arc, time::Duration};

use cache_lock::{FenceError, LockGuard, LockManager, LockOptions};
use object_store::{
    Error::{AlreadyExists, NotFound, Precondition},
    ObjectStore, ObjectStoreExt, PutMode, UpdateVersion,
    memory::InMemory,
    path::Path,
    throttle::{ThrottleConfig, ThrottledStore},
};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Report {
    fence: i64,
    rows: u64,
}

/// Replaces the report, unless a newer holder of the lock has written it.
async fn replace(
    store: &impl ObjectStore,
    path: &Path,
    lock: &LockGuard,
    rows: u64,
) -> Result<(), Box<dyn Error>> {
    let fence = lock.token().as_i64();
    let content = serde_json::to_vec(&Report { fence, rows })?;
    loop {
        let condition = match store.get(path).await {
            Ok(found) => {
                let e_tag = found.meta.e_tag.clone();
                let version = found.meta.version.clone();
                let report: Report = serde_json::from_slice(&found.bytes().await?)?;
                if report.fence > fence {
                    return Err(FenceError::stale(lock).into());
                }
                PutMode::Update(UpdateVersion { e_tag, version })
            }
            Err(NotFound { .. }) => PutMode::Create,
            Err(error) => return Err(error.into()),
        };
        match store.put_opts(path, content.clone().into(), condition.into()).await {
            Err(Precondition { .. } | AlreadyExists { .. }) => {} // it has changed: look again
            written => return Ok(written.map(drop)?),
        }
    }
}

/// Returns an older and a newer holder of one lock, as after the server has lost its data.
async fn holders() -> [LockGuard; 2] {
    let hold = async || LockManager::in_memory().acquire("report", &LockOptions::new()).await;
    [hold().await, hold().await].map(|held| held.expect("the lock is free"))
}

async fn rows(store: &impl ObjectStore, path: &Path) -> u64 {
    let found =
        store.get(path).await.expect("the object exists").bytes().await.expect("the object exists");
    serde_json::from_slice::<Report>(&found).expect("a report").rows
}

fn is_stale(written: Result<(), Box<dyn Error>>) -> bool {
    written
        .is_err_and(|error| error.downcast().is_ok_and(|error: Box<FenceError>| error.is_stale()))
}

#[tokio::test]
async fn stale_holder_replaces_nothing() {
    let (store, path) = (InMemory::new(), Path::from("report"));
    let [older, newer] = holders().await;
    replace(&store, &path, &older, 1).await.expect("the holder is the first");
    replace(&store, &path, &newer, 2).await.expect("the holder is newer");
    assert!(is_stale(replace(&store, &path, &older, 1).await));
    assert_eq!(rows(&store, &path).await, 2);
    replace(&store, &path, &newer, 3).await.expect("the holder is the newest");
    assert_eq!(rows(&store, &path).await, 3);
}

/// The older holder passes the check of the fence, so the conditional write has to refuse it.
#[tokio::test]
async fn holder_that_reads_before_newer_one_writes_replaces_nothing() {
    let store: Arc<dyn ObjectStore> = Arc::new(InMemory::new());
    let pause = Duration::from_millis(1);
    let pauses = ThrottleConfig { wait_put_per_call: pause, ..ThrottleConfig::default() };
    let slow = ThrottledStore::new(Arc::clone(&store), pauses);
    let (path, [older, newer]) = (Path::from("report"), holders().await);
    // The older holder reads and is then throttled, and meanwhile the newer holder writes.
    let (late, written) =
        tokio::join!(replace(&slow, &path, &older, 1), replace(&store, &path, &newer, 2));
    written.expect("the holder is the newest");
    assert!(is_stale(late));
    assert_eq!(rows(&store, &path).await, 2);
}
