//! An argument `_` lives as long as the body, even if the body outlives its caller.

use tokio::sync::{Barrier, OwnedSemaphorePermit, Semaphore};

use super::*;

type Done = Result<Vec<()>, LockError>;

#[cache_lock(prefix = "job", on_drop = "finish")]
async fn alone(_: OwnedSemaphorePermit, steps: Arc<Barrier>) -> Done {
    work(&steps).await
}

#[cache_lock(prefix = "job", on_drop = "finish", combine = _items)]
async fn in_group(
    _: OwnedSemaphorePermit,
    #[lock_shared] steps: Arc<Barrier>,
    _items: Vec<()>,
) -> Done {
    work(&steps).await
}

#[cache_lock(prefix = "job", key = "", on_drop = "finish")]
async fn generic<P: Send + 'static>(_: P, steps: Arc<Barrier>) -> Done {
    work(&steps).await
}

async fn work(steps: &Barrier) -> Done {
    steps.wait().await;
    steps.wait().await;
    Ok(vec![()])
}

async fn check(function: impl AsyncFnOnce(OwnedSemaphorePermit, Arc<Barrier>) -> Done) {
    let locks = LockManager::in_memory();
    let places = Arc::new(Semaphore::new(1));
    let place = Arc::clone(&places).try_acquire_owned().expect("free");
    let steps = Arc::new(Barrier::new(2));

    tokio::select! {
        done = locks.scope(function(place, Arc::clone(&steps))) => panic!("ended early: {done:?}"),
        _ = steps.wait() => {}
    }
    assert_eq!(places.available_permits(), 0, "the body still runs");

    steps.wait().await;
    assert_eq!(locks.drain(Duration::from_mins(1)).await, 0);
    assert_eq!(places.available_permits(), 1);
}

#[tokio::test]
async fn unnamed_argument_outlives_a_dropped_call() {
    check(alone).await;
}

#[tokio::test]
async fn unnamed_argument_outlives_a_dropped_call_of_a_group() {
    check(|place, steps| in_group(place, steps, vec![()])).await;
}

#[tokio::test]
async fn unnamed_generic_argument_outlives_a_dropped_call() {
    check(generic).await;
}
